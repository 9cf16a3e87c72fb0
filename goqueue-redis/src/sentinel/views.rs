//! What each sentinel has said, and which primary follows from that.
//!
//! The answer with the highest epoch wins, since the first answer may come from a sentinel that is
//! cut off together with a former primary. Within an epoch, the majority wins.

use redis::RedisError;

/// A host and a port.
pub(super) type Address = (String, u16);

#[derive(Clone, Default)]
pub(super) struct View {
    /// The last answer: the epoch, which grows with each failover, and the primary.
    pub(super) answer: Option<(u64, Address)>,
    /// The error of the last try.
    pub(super) error: Option<RedisError>,
}

impl View {
    fn is_live(&self) -> bool {
        self.answer.is_some() && self.error.is_none()
    }

    pub(super) fn was_asked(&self) -> bool {
        self.answer.is_some() || self.error.is_some()
    }
}

fn has_majority(views: &[View]) -> bool {
    views.iter().filter(|view| view.is_live()).count() > views.len() / 2
}

/// Returns whether to stop waiting for answers. The first answer may be from a sentinel that is cut
/// off together with a former primary.
pub(super) fn is_decided(views: &[View]) -> bool {
    let is_clear = match candidates(views)[..] {
        [_] => true,
        [.., ((votes, _), _)] => votes > views.len() / 2,
        [] => false,
    };
    has_majority(views) && is_clear || views.iter().all(View::was_asked)
}

/// Returns the primaries that are named for the latest epoch, with the best candidate last.
///
/// Each has two counts: the votes of live sentinels, and the votes including the last replies of
/// sentinels that are down. Without a majority of live sentinels, both counts include those
/// replies.
fn candidates(views: &[View]) -> Vec<((usize, usize), &Address)> {
    let has_majority = has_majority(views);
    let counted = || views.iter().filter(|view| view.is_live() || !has_majority);
    let answers = || counted().filter_map(|view| view.answer.as_ref());

    let latest = answers().map(|(epoch, _)| epoch).max();
    let named = answers().filter(|(epoch, _)| Some(epoch) == latest);
    let mut candidates = Vec::from_iter(named.map(|answer| {
        let agrees = |view: &&View| view.answer.as_ref() == Some(answer);
        let votes = counted().filter(agrees).count();
        ((votes, views.iter().filter(agrees).count()), &answer.1)
    }));

    candidates.sort_unstable();
    candidates.dedup();
    candidates
}

/// Returns the primary. There is none without an answer, or after a tie.
pub(super) fn primary(views: &[View]) -> Option<&Address> {
    match candidates(views)[..] {
        [.., (second, _), (best, _)] if second == best => None,
        [.., (_, address)] => Some(address),
        [] => None,
    }
}

/// Returns whether to leave the `current` primary. After a tie, it stays in use if it is one of the
/// candidates.
pub(super) fn is_replaced(views: &[View], current: &Address) -> bool {
    // Fast path: this runs for every command, and usually all sentinels agree.
    let mut answers = views.iter().filter_map(|view| view.answer.as_ref());
    if answers.all(|(_, address)| address == current) {
        return false;
    }

    match primary(views) {
        Some(primary) => primary != current,
        None => candidates(views).iter().all(|(_, one)| *one != current),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn live(epoch: u64, port: u16) -> View {
        View {
            answer: Some((epoch, ("host".into(), port))),
            error: None,
        }
    }

    fn down(epoch: u64, port: u16) -> View {
        View {
            error: Some(std::io::Error::other("down").into()),
            ..live(epoch, port)
        }
    }

    #[test]
    fn the_latest_failover_wins() {
        for (views, port) in [
            ([live(1, 9), live(2, 5), live(1, 9)], 5),
            // Only an outdated sentinel is left.
            ([live(1, 9), down(2, 5), down(2, 5)], 5),
            // The sentinels were set up again, which has reset their epoch.
            ([live(0, 9), live(0, 9), down(2, 5)], 9),
        ] {
            assert_eq!(primary(&views).unwrap().1, port);
        }
    }

    #[test]
    fn within_an_epoch_the_majority_wins() {
        for other in [1, 9] {
            for views in [
                [live(0, other), live(0, 5), live(0, 5)],
                [live(0, other), live(0, 5), down(0, 5)],
                [live(0, other), down(0, 5), down(0, 5)],
            ] {
                assert_eq!(primary(&views).unwrap().1, 5);
            }

            let tie = [live(0, other), live(0, 5), View::default()];
            assert!(!is_decided(&tie) && primary(&tie).is_none());
            assert!(!is_replaced(&tie, &("host".into(), 5)));
            assert!(is_replaced(&tie, &("host".into(), 6)));
        }
    }

    #[test]
    fn a_minority_decides_only_after_the_others_have_failed() {
        assert!(!is_decided(&[live(1, 1), down(1, 1), View::default()]));
        assert!(is_decided(&[live(1, 1), live(1, 1), View::default()]));
        assert!(is_decided(&[live(1, 1), down(1, 1), down(1, 1)]));
    }
}
