//! What each sentinel has said, and which primary follows from that.
//!
//! The answer with the highest epoch wins, not the first one: that may come from a sentinel that is cut off together
//! with a former primary.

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

/// Returns whether to stop waiting for answers. The first one may be from a sentinel that is cut off
/// together with a former primary.
pub(super) fn is_decided(views: &[View]) -> bool {
    has_majority(views) || views.iter().all(View::was_asked)
}

/// Returns the primary of the latest failover. Without a majority, earlier answers count as well.
pub(super) fn primary(views: &[View]) -> Option<&Address> {
    let has_majority = has_majority(views);
    let counted = views.iter().filter(|view| view.is_live() || !has_majority);
    let (_, address) = counted.filter_map(|view| view.answer.as_ref()).max()?;
    Some(address)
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
            // Only an outdated one is left.
            ([live(1, 9), down(2, 5), down(2, 5)], 5),
            // They were set up again.
            ([live(0, 9), live(0, 9), down(2, 5)], 9),
        ] {
            assert_eq!(primary(&views).unwrap().1, port);
        }
    }

    #[test]
    fn a_minority_decides_only_after_the_others_have_failed() {
        assert!(!is_decided(&[live(1, 1), down(1, 1), View::default()]));
        assert!(is_decided(&[live(1, 1), live(1, 1), View::default()]));
        assert!(is_decided(&[live(1, 1), down(1, 1), down(1, 1)]));
    }
}
