//! The progress of a change, and the text with which another request continues it.

use super::chosen::Chosen;

/// What a change does next within a pass.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Phase {
    /// It reads the lists and chooses jobs.
    #[default]
    Reading,
    /// It changes the chosen jobs, and then reads on.
    Changing,
    /// It has read all lists, and changes the chosen jobs.
    Ending,
}

/// The state of one pass through the lists.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Pass {
    /// Whether the lists are read once more before a later stage begins.
    pub(super) repeats: bool,
    /// Whether no job of this pass has been changed or forgotten before the end of the lists. The
    /// change then knows all its jobs.
    pub(super) is_whole: bool,
    pub(super) phase: Phase,
    /// The last stage whose jobs are changed in a pass that is not whole.
    pub(super) stage: u8,
    /// The first later stage of which it has seen a job.
    pub(super) next_stage: Option<u8>,
}

impl Pass {
    /// Notes that a job of this stage is left to a later pass.
    pub(super) fn postpone(&mut self, stage: u8) {
        self.next_stage = Some(self.next_stage.map_or(stage, |next| next.min(stage)));
    }
}

/// All that another process needs to continue a change.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Position {
    /// When the change began, in milliseconds since the Unix epoch.
    pub(super) began: u64,
    pub(super) pass: Pass,
    pub(super) chosen: Chosen,
}

impl Position {
    /// Returns `BEGAN/DIGITS CHOSEN/CURSOR`, with one digit for each field of the pass.
    pub(super) fn encode(&self, cursor: &str) -> String {
        let Self {
            began,
            pass,
            chosen,
        } = self;

        let digits = [
            pass.repeats.into(),
            pass.is_whole.into(),
            pass.phase as u8,
            pass.stage,
            pass.next_stage.unwrap_or(0),
        ];
        let digits = String::from_iter(digits.map(|digit| char::from(b'0' + digit)));

        format!("{began}/{digits}{chosen}/{cursor}")
    }

    /// Parses a text from [`encode`](Self::encode) into the position and the cursor of the reader.
    pub(super) fn decode(text: &str) -> Option<(Self, Option<&str>)> {
        let (began, rest) = text.split_once('/')?;
        let (state, cursor) = rest.split_once('/')?;

        let digits = state.split(',').next()?;
        let digit = |at| u8::try_from(digits.chars().nth(at)?.to_digit(10)?).ok();
        let pass = Pass {
            repeats: digit(0)? == 1,
            is_whole: digit(1)? == 1,
            phase: *[Phase::Reading, Phase::Changing, Phase::Ending].get(usize::from(digit(2)?))?,
            stage: digit(3)?,
            next_stage: Some(digit(4)?).filter(|stage| *stage > 0),
        };

        let position = Self {
            began: began.parse().ok()?,
            pass,
            chosen: Chosen::parse(state)?,
        };
        Some((position, Some(cursor).filter(|cursor| !cursor.is_empty())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::job::{JobId, QueueName};

    #[test]
    fn a_position_is_read_back() {
        let mut position = Position {
            began: 7,
            ..Position::default()
        };
        position.pass = Pass {
            repeats: true,
            is_whole: false,
            phase: Phase::Changing,
            stage: 1,
            next_stage: Some(3),
        };
        let queue = QueueName::new("mail").unwrap();
        position.chosen.insert(0, &queue, (0, JobId::new()));
        position.chosen.insert(2, &queue, (u64::MAX, JobId::new()));
        let cursor = "mail/ready/5/2026-01-01 10:00:00+00";
        let text = position.encode(cursor);
        assert_eq!(Position::decode(&text), Some((position, Some(cursor))));
        for other in [
            "",
            "x",
            "7/",
            "7//",
            "x/10000/",
            "7/x/",
            "7/1/",
            "7/00900/",
            "7/10000,0 mail x/",
        ] {
            assert_eq!(Position::decode(other), None, "{other}");
        }
    }
}
