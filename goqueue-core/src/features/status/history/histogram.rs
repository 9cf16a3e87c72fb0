//! Distributions of times that can be added up, and take about 100 bytes as JSON.

use std::{iter::repeat_n, time::Duration};

use serde::{Deserialize, Serialize};

/// Times of many runs. The percentiles are interpolated between bounds that are at most 50 % apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Percentiles {
    /// The median.
    pub p50: Duration,
    /// The time that 95 % of the runs did not exceed.
    pub p95: Duration,
    /// The longest time. It is exact.
    pub max: Duration,
}

/// Microseconds, in buckets that begin at 0, 1, 2, 3, 4, 6, 8, 12, 16 and so on.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Histogram {
    min: u64,
    max: u64,
    /// From the bucket of `min` to that of `max`.
    counts: Vec<u64>,
}

/// Returns the index of a value's bucket. Each power of two has two buckets, and the second highest
/// bit chooses between them.
fn bucket(value: u64) -> usize {
    let shift = value.max(2).ilog2() - 1;
    2 * shift as usize + (value >> shift) as usize
}

/// Returns the smallest value of a bucket.
fn lower_bound(bucket: usize) -> f64 {
    match bucket {
        0 | 1 => bucket as f64,
        _ => (2 + bucket % 2) as f64 * ((bucket / 2 - 1) as f64).exp2(),
    }
}

impl Histogram {
    pub(super) fn record(&mut self, micros: u64) {
        if self.counts.is_empty() || !(self.min..=self.max).contains(&micros) {
            self.widen(micros, micros);
        }
        self.counts[bucket(micros) - bucket(self.min)] += 1;
    }

    pub(super) fn add(&mut self, other: &Self) {
        if other.counts.is_empty() {
            return;
        }

        self.widen(other.min, other.max.max(other.min));
        let first = bucket(other.min) - bucket(self.min);
        for (count, more) in self.counts[first..].iter_mut().zip(&other.counts) {
            *count = count.saturating_add(*more);
        }
    }

    fn widen(&mut self, min: u64, max: u64) {
        if self.counts.is_empty() {
            (self.min, self.max) = (min, max);
        }

        let before = bucket(self.min).saturating_sub(bucket(min));
        self.counts.splice(..0, repeat_n(0, before));
        (self.min, self.max) = (self.min.min(min), self.max.max(max));
        self.counts
            .resize(bucket(self.max) - bucket(self.min) + 1, 0);
    }

    /// Returns `None` if nothing was recorded.
    pub(super) fn percentiles(&self) -> Option<Percentiles> {
        Some(Percentiles {
            p50: self.quantile(0.5)?,
            p95: self.quantile(0.95)?,
            max: Duration::from_micros(self.max),
        })
    }

    fn quantile(&self, share: f64) -> Option<Duration> {
        let counts = self.counts.iter().map(|count| *count as f64);
        let mut rank = share * counts.clone().sum::<f64>();

        for (at, count) in (bucket(self.min)..).zip(counts) {
            if count > 0.0 && rank <= count {
                let low = lower_bound(at).max(self.min as f64);
                let high = lower_bound(at + 1).min(self.max as f64);
                return Some(Duration::from_micros(
                    (low + (high - low) * rank / count) as u64,
                ));
            }
            rank -= count;
        }

        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(values: impl IntoIterator<Item = u64>) -> Histogram {
        let mut histogram = Histogram::default();
        values.into_iter().for_each(|value| histogram.record(value));
        histogram
    }

    #[test]
    fn a_value_lies_in_its_bucket() {
        for value in (0..100).chain([1 << 40, (1 << 40) - 1]) {
            let at = bucket(value);
            assert!((lower_bound(at)..lower_bound(at + 1)).contains(&(value as f64)));
        }
    }

    #[test]
    fn percentiles_are_interpolated() {
        let found = of((0..=10_000).rev()).percentiles().unwrap();
        assert!(found.p50.as_micros().abs_diff(5_000) < 5, "{found:?}");
        assert!(found.p95.as_micros().abs_diff(9_500) < 5, "{found:?}");
        assert_eq!(of([700; 3]).percentiles().unwrap().p50.as_micros(), 700);
        assert_eq!(of([]).percentiles(), None);
    }

    #[test]
    fn a_sum_is_the_histogram_of_all_values() {
        let values = [900, 40, 41, u64::MAX, 0, 7_000];
        for at in 0..=values.len() {
            let mut sum = of(values[..at].to_vec());
            sum.add(&of(values[at..].to_vec()));
            assert_eq!(sum, of(values));
        }
    }
}
