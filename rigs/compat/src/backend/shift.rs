//! Moves the times in a fixture, so that it has the same age whenever it is opened.
//!
//! Times are found by their value, in keys too. Ids stay as they are.

use std::time::UNIX_EPOCH;

use crate::scenario::Result;

/// In milliseconds, like all times here.
const DAY: i64 = 86_400_000;
/// A number is a time if it is this close to when the fixture was written, or to one of the
/// [`YEARS`] after that.
const NEAR: i64 = 400 * DAY;
/// The records of batches expire after 10 years, and the scenario has delays of 30.
const YEARS: [i64; 3] = [0, 10, 30];
/// The forms of times: the units per millisecond, and what drivers add for priorities and blocked
/// jobs.
const FORMS: [(i64, i64); 10] = [
    (1, 0),
    (1_000, 0),
    // Redis
    (1, -(1 << 43)),
    (1, -(2 << 43)),
    // MySQL
    (1, -1_000_000_000_000_000),
    (1, -2_000_000_000_000_000),
    (1, 1 << 62),
    // SQLite
    (1_000, -100_000_000_000_000_000),
    (1_000, -200_000_000_000_000_000),
    (1_000, 4_000_000_000_000_000_000),
];

pub(super) fn now() -> Result<i64> {
    Ok(UNIX_EPOCH.elapsed()?.as_millis().try_into()?)
}

/// It moves by whole days, because the keys of the history are multiples of a day.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Shift {
    written_at: i64,
    days: i64,
}

impl Shift {
    /// Makes data between 24 and 48 hours old.
    pub(super) fn to_yesterday(written_at: i64, now: i64) -> Self {
        let days = (now - written_at).div_euclid(DAY) - 1;
        Self { written_at, days }
    }

    /// Makes data that is in use now older.
    pub(super) fn back(days: i64, now: i64) -> Self {
        Self {
            written_at: now,
            days: -days,
        }
    }

    fn is_near(self, time: i64) -> bool {
        let distance = |years| time.abs_diff(self.written_at + years * 365 * DAY);
        YEARS
            .into_iter()
            .any(|years| distance(years) < NEAR.unsigned_abs())
    }

    /// Moves the times in the dump of a SQL database.
    pub(super) fn sql(self, dump: &str) -> String {
        // PostgreSQL has timestamps, which it can move itself.
        let moved = format!("+00'::timestamptz + interval '{} hours'", self.days * 24);
        self.text(dump).replace("+00'", &moved)
    }

    /// Moves the decimal times in a text, and in hexadecimal strings that encode a text.
    pub(super) fn text(self, mut rest: &str) -> String {
        let mut moved = String::new();
        while let Some(start) = rest.find(|next: char| next.is_ascii_alphanumeric()) {
            let (gap, tail) = rest.split_at(start);
            let end = tail.find(|next: char| !next.is_ascii_alphanumeric());
            let (word, tail) = tail.split_at(end.unwrap_or(tail.len()));
            let signs: &[i64] = if gap.ends_with('-') { &[1, -1] } else { &[1] };
            let number = signs.iter().find_map(|sign| self.number(word, *sign));
            // After a hyphen, such digits are the end of a UUID.
            let number = number.or_else(|| self.position(word).filter(|_| !gap.ends_with('-')));
            moved.extend([
                gap,
                number.or_else(|| self.hex(word)).as_deref().unwrap_or(word),
            ]);
            rest = tail;
        }
        moved + rest
    }

    fn number(self, digits: &str, sign: i64) -> Option<String> {
        let number = digits.parse::<i64>().ok()? * sign;
        let is_time =
            |(unit, added): &(i64, i64)| self.is_near(number.saturating_sub(*added) / unit);
        let (unit, _) = FORMS.into_iter().find(is_time)?;
        let moved = (number + self.days * DAY * unit) * sign;
        // Keys that sort by time have leading zeros.
        Some(format!("{moved:0width$}", width = digits.len()))
    }

    /// Moves the end of a finished job on Redis: 12 hexadecimal digits, and in the index 12 more
    /// with its number.
    fn position(self, word: &str) -> Option<String> {
        let (time, rest) = word.split_at_checked(12)?;
        let time = i64::from_str_radix(time, 16).ok()?;
        let is_position = matches!(rest.len(), 0 | 12) && self.is_near(time);
        is_position.then(|| format!("{:012x}{rest}", time + self.days * DAY))
    }

    fn hex(self, word: &str) -> Option<String> {
        let (prefix, digits) = word.split_at(word.find('x').map_or(0, |at| at + 1));
        let byte = |at| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok();
        let bytes = (0..digits.len())
            .step_by(2)
            .map(byte)
            .collect::<Option<_>>()?;
        let text = String::from_utf8(bytes).ok()?;
        let moved = Some(self.text(&text)).filter(|moved| *moved != text)?;
        let digits = moved.bytes().map(|byte| format!("{byte:02x}"));
        Some(prefix.to_owned() + &String::from_iter(digits))
    }

    /// Moves the times of six bytes in a value of Redis.
    pub(super) fn binary(self, mut bytes: Vec<u8>) -> Vec<u8> {
        let mut at = 0;
        while let Some(six) = bytes.get(at..at + 6) {
            let time = six
                .iter()
                .fold(0, |sum, byte| (sum << 8) | i64::from(*byte));
            if !self.is_near(time) {
                at += 1;
            } else if bytes.get(at + 6).is_some_and(|version| version >> 4 == 7) {
                // A UUID of version 7 begins with a time too.
                at += 16;
            } else {
                bytes[at..at + 6].copy_from_slice(&(time + self.days * DAY).to_be_bytes()[2..]);
                at += 6;
            }
        }
        bytes
    }
}
