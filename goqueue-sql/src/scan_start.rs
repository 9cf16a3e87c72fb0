//! Where the scan for ready jobs starts.
//!
//! [`ScanStarts`] explains why that is not always the front of the queue. A drain must not miss the
//! jobs before the start, so before it ends, it checks from the front without locks
//! (`Driver::has_skipped_jobs`).

use std::{collections::HashMap, time::Duration};

use goqueue_core::QueueName;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Passing fewer dead entries than this costs next to nothing.
const MANY: usize = 1_000;

/// Returns the interval between scans from the front, given that one takes `time`. These scans use
/// 5% of the time. They use up to 25% if the jobs before the scan start would otherwise wait longer
/// than 400 ms.
fn interval(time: Duration) -> Duration {
    (time * 20).min(Duration::from_millis(400)).max(time * 4)
}

/// The scan start of each queue. `P` is a position in the order of a queue.
///
/// Claimed jobs leave dead entries at the front of the index, which the server keeps while it is
/// busy or an old transaction is open. So once a queue has had many jobs, a scan starts where the
/// last one ended. Jobs may appear before that position: released ones, unblocked ones, and those
/// of long transactions. Occasional scans from the front find them.
#[derive(Debug)]
pub struct ScanStarts<P>(Mutex<HashMap<QueueName, Start<P>>>);

#[derive(Debug)]
struct Start<P> {
    at: Option<P>,
    /// A position that the next scan must not start after.
    rewound: Option<P>,
    found: usize,
    /// Changes when `at` may have gone back, which scans in progress must not undo.
    version: u64,
    last_from_front: Instant,
    interval: Duration,
}

impl<P: Copy + PartialOrd> Start<P> {
    fn position(&self) -> Option<P> {
        self.at
            .map(|at| self.rewound.filter(|to| *to < at).unwrap_or(at))
    }
}

/// A scan in progress.
#[derive(Clone, Copy, Debug)]
pub struct Scan<P> {
    start: Option<P>,
    version: u64,
    began: Instant,
    next_from_front: Instant,
}

impl<P: Copy> Scan<P> {
    /// Returns where to start; `None` for the front.
    pub fn start(&self) -> Option<P> {
        self.start
    }

    /// Returns the time until the next scan from the front; `None` if this scan starts at the
    /// front.
    pub fn until_front(&self) -> Option<Duration> {
        self.start.map(|_| self.next_from_front - self.began)
    }
}

impl<P> Default for ScanStarts<P> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<P: Copy + PartialOrd> ScanStarts<P> {
    /// Begins a scan.
    pub fn begin(&self, queue: &QueueName) -> Scan<P> {
        let began = Instant::now();
        let mut starts = self.0.lock();
        let known = starts.entry(queue.clone()).or_insert(Start {
            at: None,
            rewound: None,
            found: 0,
            version: 0,
            last_from_front: began,
            interval: Duration::ZERO,
        });

        if known.rewound.is_some() {
            known.at = known.position();
            known.rewound = None;
            known.version += 1;
        }

        let is_recent = began < known.last_from_front + known.interval;
        let start = known.at.filter(|_| known.found >= MANY && is_recent);
        if start.is_none() {
            known.last_from_front = began;
        }

        Scan {
            start,
            version: known.version,
            began,
            next_from_front: known.last_from_front + known.interval,
        }
    }

    /// Records that a scan has found `found` jobs, and has left none before `end`.
    pub fn end(&self, queue: &QueueName, scan: Scan<P>, end: P, found: usize) {
        let mut starts = self.0.lock();
        let Some(known) = starts.get_mut(queue) else {
            return;
        };

        known.found = known.found.saturating_add(found);
        if scan.start.is_none() {
            known.interval = interval(scan.began.elapsed());
        }

        if known.version != scan.version {
            return;
        }
        known.at = Some(end);
        if scan.start.is_none() {
            known.version += 1;
        }
    }

    /// Counts a job that is leased without a scan, and returns from where to check for earlier
    /// ones.
    pub fn bypass(&self, queue: &QueueName) -> Option<P> {
        let mut starts = self.0.lock();
        let known = starts.get_mut(queue)?;
        known.found = known.found.saturating_add(1);
        known.position().filter(|_| known.found >= MANY)
    }

    /// Makes the next scan start no later than `to`, since a job may be there.
    pub fn rewind(&self, queue: &QueueName, to: P) {
        if let Some(known) = self.0.lock().get_mut(queue)
            && known.rewound.is_none_or(|before| to < before)
        {
            known.rewound = Some(to);
        }
    }

    /// Makes the next scan of each queue start at the front, since a job may be there.
    pub fn reset<'a>(&self, queues: impl IntoIterator<Item = &'a QueueName>) {
        let mut starts = self.0.lock();
        for queue in queues {
            if let Some(known) = starts.get_mut(queue) {
                known.at = None;
                known.version += 1;
            }
        }
    }

    /// Makes scans start at the front until they have found many jobs again.
    pub fn forget(&self, queue: &QueueName) {
        if let Some(known) = self.0.lock().get_mut(queue) {
            known.found = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const TIME: Duration = Duration::from_millis(10);

    fn queue() -> QueueName {
        QueueName::new("q").unwrap()
    }

    /// Runs a scan, and returns where it started.
    async fn scan(starts: &ScanStarts<u32>, end: u32, found: usize) -> Option<u32> {
        let scan = starts.begin(&queue());
        advance(TIME).await;
        starts.end(&queue(), scan, end, found);
        scan.start()
    }

    #[tokio::test(start_paused = true)]
    async fn after_many_jobs_one_scan_in_twenty_starts_at_the_front() {
        let starts = ScanStarts::default();
        assert_eq!(scan(&starts, 0, MANY - 1).await, None);
        for n in 0..50 {
            assert_eq!(scan(&starts, n + 1, 1).await, (n % 20 != 0).then_some(n));
        }

        starts.forget(&queue());
        assert_eq!(scan(&starts, 51, 1).await, None);
        assert_eq!(scan(&starts, 52, 1).await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_rewind_goes_back_no_further_than_needed_and_outlasts_scans_in_progress() {
        let starts = ScanStarts::default();
        scan(&starts, 50, MANY).await;
        let [slow, slower] = [(); 2].map(|()| starts.begin(&queue()));

        starts.rewind(&queue(), 30);
        starts.rewind(&queue(), 40);
        starts.end(&queue(), slow, 60, 1);
        assert_eq!(scan(&starts, 35, 1).await, Some(30));

        starts.end(&queue(), slower, 70, 1);
        starts.rewind(&queue(), 99);
        assert_eq!(scan(&starts, 36, 1).await, Some(35));
    }

    #[tokio::test(start_paused = true)]
    async fn jobs_without_a_scan_count_and_use_up_no_scan_from_the_front() {
        let starts = ScanStarts::default();
        scan(&starts, 50, MANY - 2).await;
        advance(interval(TIME)).await;

        assert_eq!([(); 2].map(|()| starts.bypass(&queue())), [None, Some(50)]);
        assert_eq!(scan(&starts, 51, 1).await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_scan_knows_when_the_next_one_starts_at_the_front() {
        let starts = ScanStarts::default();
        scan(&starts, 50, MANY).await;

        advance(starts.begin(&queue()).until_front().unwrap()).await;
        let next = starts.begin(&queue());
        assert_eq!((next.start(), next.until_front()), (None, None));
    }

    #[tokio::test(start_paused = true)]
    async fn a_scan_in_progress_does_not_pass_jobs_that_were_found_before_it() {
        let starts = ScanStarts::default();
        scan(&starts, 50, MANY).await;

        let slow = starts.begin(&queue());
        starts.reset([&queue()]);
        starts.end(&queue(), slow, 60, 1);
        assert_eq!(scan(&starts, 70, 1).await, None);

        let slow = starts.begin(&queue());
        advance(interval(TIME)).await;
        assert_eq!(scan(&starts, 5, 1).await, None);
        starts.end(&queue(), slow, 80, 1);
        assert_eq!(scan(&starts, 6, 1).await, Some(5));
    }
}
