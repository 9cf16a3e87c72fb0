//! Arithmetic on periods of time.

use std::time::Duration;

use crate::history::Time;

/// A period, with its start and its end.
pub(super) type Period = (Time, Time);

/// Returns the first part of a period that is longer than `patience` and that none of the others
/// covers.
pub(super) fn gap(
    (from, to): Period,
    mut covered: Vec<Period>,
    patience: Duration,
) -> Option<Period> {
    covered.retain(|(start, end)| *end > from && *start < to);
    covered.push((to, to));
    covered.sort_unstable();
    let mut reached = from;
    for (start, end) in covered {
        if start.saturating_sub(reached) > patience {
            return Some((reached, start));
        }
        reached = reached.max(end);
    }
    None
}

/// Returns the periods in which at least `count` of these overlap.
pub(super) fn crowded(periods: impl Iterator<Item = Period>, count: usize) -> Vec<Period> {
    let mut edges: Vec<_> = periods
        .flat_map(|(from, to)| [(from, false), (to, true)])
        .collect();
    edges.sort_unstable();
    let (mut found, mut open, mut since) = (Vec::new(), 0, Time::ZERO);
    for (at, is_end) in edges {
        if is_end {
            found.extend((open == count).then_some((since, at)));
            open -= 1;
        } else {
            open += 1;
            if open == count {
                since = at;
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn periods<const N: usize>(of: [(u64, u64); N]) -> Vec<Period> {
        of.map(|(from, to)| (Time::from_secs(from), Time::from_secs(to)))
            .into()
    }

    #[test]
    fn a_gap_is_longer_than_the_patience() {
        let whole = periods([(0, 20)])[0];
        let gap = |covered| gap(whole, covered, Duration::from_secs(3));
        assert_eq!(gap(periods([(3, 9), (4, 5), (12, 30)])), None);
        assert_eq!(gap(periods([(13, 30), (3, 9)])), periods([(9, 13)]).pop());
        assert_eq!(gap(periods([(0, 16)])), periods([(16, 20)]).pop());
    }

    #[test]
    fn periods_are_crowded_while_enough_overlap() {
        let all = periods([(0, 10), (2, 4), (3, 6), (8, 12)]);
        assert_eq!(crowded(all.iter().copied(), 2), periods([(2, 6), (8, 10)]));
        assert_eq!(crowded(all.iter().copied(), 4), []);
    }
}
