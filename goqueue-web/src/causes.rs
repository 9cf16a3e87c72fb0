//! The failures of all queues, grouped by their cause: the name of the job and its error.
//!
//! Only the constant part of an error counts: its first line, without addresses and without words that contain digits.
//! The link to a cause contains this text, so it keeps its meaning over time.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    time::Duration,
};

use goqueue_core::{
    Queue, QueueName, Result,
    driver::DeadLetterInfo,
    select::{Reader, SelectedJob, State},
};
use http::StatusCode;
use serde::Serialize;
use tokio::time::Instant;

use crate::{
    report::{can_page, human::plain, job::content},
    secrets::hide_text,
};

/// The number of dead letters that are read of each queue, newest first.
const MAX_READ: usize = 2_000;
/// The largest page.
const PAGE: usize = 200;
/// The number of scheduled jobs of each queue that are checked for failures.
const RETRIES: usize = 2_000;
/// No more pages are read after this time.
const READ_TIME: Duration = Duration::from_secs(3);
/// The length of a cause in characters.
const MAX_CAUSE: usize = 160;
/// The same for an error with JSON, whose code may come after a long message.
const MAX_WITH_FIELDS: usize = 800;

/// The causes of dead letters, and of jobs that wait for a retry.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Causes {
    /// The most frequent first.
    pub(crate) causes: Vec<Cause>,
    /// The number of dead letters that were read.
    pub(crate) read: u64,
    /// The number of dead letters.
    pub(crate) all: u64,
    /// The queues whose scheduled jobs were not all checked for failures.
    pub(crate) partly_checked: Vec<String>,
    /// Why these are not current.
    pub(crate) error: Option<String>,
}

/// Jobs with the same name and the same error, except for its varying parts.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Cause {
    pub(crate) name: String,
    pub(crate) error: String,
    #[serde(flatten)]
    pub(crate) all: FailureCounts,
    pub(crate) queues: BTreeMap<String, FailureCounts>,
}

/// The number of failures, and when they happened. Times are milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct FailureCounts {
    /// The number of dead letters.
    pub(crate) count: u64,
    /// The number of jobs that have failed and will run again.
    pub(crate) retrying: u64,
    /// How many died in the last hour.
    pub(crate) last_hour: u64,
    /// When the first and the last one died.
    pub(crate) first: u64,
    pub(crate) last: u64,
}

impl Default for FailureCounts {
    fn default() -> Self {
        Self {
            count: 0,
            retrying: 0,
            last_hour: 0,
            first: u64::MAX,
            last: 0,
        }
    }
}

impl FailureCounts {
    fn add(&mut self, died_at: u64, now: u64) {
        self.count += 1;
        self.last_hour += u64::from(died_at + 3_600_000 > now);
        self.first = self.first.min(died_at);
        self.last = self.last.max(died_at);
    }
}

/// Identifies a cause.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct CauseKey {
    pub(crate) name: String,
    pub(crate) error: String,
}

impl CauseKey {
    /// Returns the cause of a stored job with this error.
    pub(crate) fn new(body: &[u8], error: &str) -> Self {
        Self {
            name: content(body).name.unwrap_or_default(),
            error: constant_part(error),
        }
    }

    pub(crate) fn of(letter: &DeadLetterInfo) -> Self {
        Self::new(&letter.body, &letter.error)
    }
}

/// Returns what the errors of one cause have in common: the first line without words that have digits, and
/// without addresses. Status codes remain, as in `status 503` and `mail server: 550`.
///
/// In JSON and the like, each field counts as a word, and the error goes on after a line that opens an object.
pub(crate) fn constant_part(error: &str) -> String {
    let error = error.trim_start();
    let first = error.lines().next().unwrap_or_default();
    let opens_object = first.trim_end().ends_with(['{', '[']);
    let most = if first.contains(['{', '[']) {
        MAX_WITH_FIELDS
    } else {
        MAX_CAUSE
    };
    let line = hide_text(if opens_object { error } else { first });
    let line = plain(&line.replace(['\n', '\r'], " "));
    let (mut text, mut before) = (String::new(), ":");
    let mut words = line.split_whitespace().take(most).peekable();
    while let Some(word) = words.next() {
        let after = words.peek().copied().unwrap_or_default();
        let is_constant = is_constant(word) || is_status(before, word, after);
        before = word;
        let word = if is_constant {
            word.into()
        } else {
            constant_fields(word)
        };
        if word == "…" && text.ends_with('…') {
            continue;
        }
        if !text.is_empty() {
            text.push(' ');
        }
        text.push_str(&word);
    }
    text.chars().take(most).collect()
}

/// Replaces the varying fields of a word such as `{"code":"stolen_card","request":"req_47"}`, or else the whole word.
fn constant_fields(word: &str) -> String {
    const SEPARATORS: [char; 10] = ['"', '{', '}', '[', ']', ',', ';', '=', '&', '|'];
    let mut text = String::new();
    let mut name = "";
    for piece in word.split_inclusive(SEPARATORS) {
        let field = piece.trim_end_matches(SEPARATORS);
        let is_kept = is_constant(field) || (!name.is_empty() && is_status(name, field, ""));
        if is_kept {
            text.push_str(piece);
        } else if text.ends_with("…,") {
            // A list is one value, whatever its length.
            text.pop();
            text.push_str(&piece[field.len()..]);
        } else {
            text.push('…');
            text.push_str(&piece[field.len()..]);
        }
        if field.contains(char::is_alphabetic) {
            name = field;
        }
    }
    // The query of an address varies as a whole.
    let is_address = !word.contains('"') && (word.contains("://") || word.starts_with('/'));
    match text.contains(char::is_alphabetic) && !is_address {
        true => text,
        false => "…".into(),
    }
}

fn is_constant(word: &str) -> bool {
    let is_address = word.contains(['@', '\\']) || word.contains("://") || word.starts_with('/');
    !is_address && !word.contains(|c: char| c.is_ascii_digit())
}

fn is_status(before: &str, word: &str, after: &str) -> bool {
    let bare = |word: &str| {
        word.trim_matches(|c: char| !c.is_alphanumeric())
            .to_lowercase()
    };
    let code = bare(word);
    let is_code = code.len() == 3 && code.starts_with(['4', '5']) && code.parse::<u16>().is_ok();
    let announces = "answered code error gave got http received replied responded response returned returns said status with";
    let reason = code
        .parse::<StatusCode>()
        .ok()
        .and_then(|code| code.canonical_reason());
    // With its capital, so that `user 404 not found` has no status.
    let has_reason = reason.and_then(|reason| reason.split(' ').next())
        == Some(after.trim_end_matches([':', ',', ')']));
    is_code
        && (before.ends_with(':')
            || has_reason
            || announces.split(' ').any(|one| one == bare(before)))
}

/// A queue whose dead letters or scheduled jobs are being read.
struct Unread<'a> {
    name: &'a QueueName,
    reader: Reader,
}

impl<'a> Unread<'a> {
    async fn new(queue: &Queue, name: &'a QueueName, state: State) -> Result<Self> {
        let jobs = queue.jobs().queue(name.as_str()).state(state);
        let mut reader = jobs.reader(None).await?;
        reader.is_newest_first = true;
        Ok(Self { name, reader })
    }

    /// Returns how many more jobs are read, if `most` are read in all.
    fn room(&self, most: usize) -> usize {
        most.saturating_sub(self.reader.checked as usize)
    }
}

/// Reads the newest dead letters of these queues, each with the number that it has. Takes a page of each in turn,
/// so that few are left out when time is up.
pub(crate) async fn read(queue: &Queue, names: &[(QueueName, u64)], now: u64) -> Result<Causes> {
    let started = Instant::now();
    let page = if can_page(queue) { PAGE } else { MAX_READ };
    let mut found: HashMap<CauseKey, Cause> = HashMap::new();
    let mut causes = Causes::default();
    let mut unread = VecDeque::new();
    for (name, _) in names.iter().filter(|(_, dead)| *dead > 0) {
        unread.push_back(Unread::new(queue, name, State::Dead).await?);
    }
    while started.elapsed() < READ_TIME
        && let Some(mut one) = unread.pop_front()
    {
        let letters = one.reader.next_page(page.min(one.room(MAX_READ))).await;
        let Some(letters) = causes.unless_refused(one.name, letters)? else {
            continue;
        };
        causes.read += letters.len() as u64;
        for letter in letters.iter().filter_map(SelectedJob::dead) {
            let cause = cause(&mut found, CauseKey::of(letter));
            cause.all.add(letter.died_at, now);
            let queue = cause.queues.entry(letter.queue.to_string()).or_default();
            queue.add(letter.died_at, now);
        }
        if !one.reader.is_done() && one.room(MAX_READ) > 0 {
            unread.push_back(one);
        }
    }
    read_retries(queue, names, &mut found, &mut causes).await?;
    let all: u64 = names.iter().map(|(_, dead)| dead).sum();
    // Jobs may have died since the queues were counted.
    causes.all = all.max(causes.read);
    causes.causes = found.into_values().collect();
    causes.causes.sort_by_cached_key(|cause| {
        let size = std::cmp::Reverse((cause.all.count, cause.all.retrying));
        (size, cause.name.clone(), cause.error.clone())
    });
    Ok(causes)
}

/// Adds the scheduled jobs that have failed, a page of each queue in turn.
async fn read_retries(
    queue: &Queue,
    names: &[(QueueName, u64)],
    found: &mut HashMap<CauseKey, Cause>,
    causes: &mut Causes,
) -> Result<()> {
    let started = Instant::now();
    let mut unread = VecDeque::new();
    for (name, _) in names {
        unread.push_back(Unread::new(queue, name, State::Retrying).await?);
    }
    while let Some(mut one) = unread.pop_front() {
        if !can_page(queue) || one.room(RETRIES) == 0 || started.elapsed() > READ_TIME {
            causes.partly_checked.push(one.name.to_string());
            continue;
        }
        let jobs = one.reader.next_page(PAGE.min(one.room(RETRIES))).await;
        let Some(jobs) = causes.unless_refused(one.name, jobs)? else {
            continue;
        };
        for job in jobs.iter().filter(|job| job.state() == State::Retrying) {
            let cause = cause(
                found,
                CauseKey::new(job.body(), job.error().unwrap_or_default()),
            );
            cause.all.retrying += 1;
            cause
                .queues
                .entry(one.name.to_string())
                .or_default()
                .retrying += 1;
        }
        if !one.reader.is_done() {
            unread.push_back(one);
        }
    }
    Ok(())
}

fn cause(found: &mut HashMap<CauseKey, Cause>, key: CauseKey) -> &mut Cause {
    found.entry(key.clone()).or_insert_with(|| Cause {
        name: key.name,
        error: key.error,
        all: FailureCounts::default(),
        queues: BTreeMap::new(),
    })
}

impl Causes {
    /// Records a permanent error of one queue, which must not hide the failures of the others.
    fn unless_refused<T>(&mut self, queue: &QueueName, result: Result<T>) -> Result<Option<T>> {
        match result {
            Err(error) if !error.is_transient() => {
                self.error = Some(format!("queue `{queue}`: {error}"));
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    /// Returns the number of jobs that died in the last hour. There are more if not all dead letters were read.
    pub(crate) fn last_hour(&self) -> u64 {
        self.causes.iter().map(|cause| cause.all.last_hour).sum()
    }

    /// Returns the same for one queue.
    pub(crate) fn last_hour_of(&self, queue: &str) -> u64 {
        let counts = self
            .causes
            .iter()
            .filter_map(|cause| cause.queues.get(queue));
        counts.map(|counts| counts.last_hour).sum()
    }

    /// Returns the causes in one queue, with its counts.
    pub(crate) fn of_queue(&self, queue: &str) -> Vec<Cause> {
        let in_queue = |cause: &Cause| {
            let all = *cause.queues.get(queue)?;
            let cause = cause.clone();
            Some(Cause { all, ..cause })
        };
        let mut causes: Vec<_> = self.causes.iter().filter_map(in_queue).collect();
        causes.sort_by_key(|cause| std::cmp::Reverse((cause.all.count, cause.all.retrying)));
        causes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_that_differ_in_numbers_have_one_cause() {
        for (error, cause) in [
            ("user 17 not found", "user … not found"),
            ("user 404 not found", "user … not found"),
            (
                "mail server: 550 unknown user 7",
                "mail server: 550 unknown user …",
            ),
            ("timeout after 30s (10.0.0.1:80)", "timeout after …"),
            (
                "status 503: Service Unavailable",
                "status 503: Service Unavailable",
            ),
            ("The bank answered 403", "The bank answered 403"),
            (
                "The bank responded with 503.",
                "The bank responded with 503.",
            ),
            ("bank 502 Bad Gateway", "bank 502 Bad Gateway"),
            ("no stock for order 503", "no stock for order …"),
            ("\n  no such file: /tmp/a b\nat line 3", "no such file: … b"),
            ("mail to ann@example.org refused", "mail to … refused"),
            ("", ""),
        ] {
            assert_eq!(constant_part(error), cause);
        }
        assert_eq!(constant_part(&"x".repeat(1_000)).len(), MAX_CAUSE);
    }

    #[test]
    fn the_fields_of_an_error_tell_causes_apart() {
        for form in [
            r#"the bank said {"error":{"code":"CODE","request":"req_NUMBER"}}"#,
            "the bank said {\n  \"request\": \"req_NUMBER\",\n  \"code\": \"CODE\"\n}",
            r#"Refused{ids:[NUMBER,NUMBER],code:"CODE"}"#,
            "refused: request=NUMBER&code=CODE",
            &format!(
                r#"{{"message":"{}","id":NUMBER,"code":"CODE"}}"#,
                "no ".repeat(100)
            ),
        ] {
            let cause =
                |code, number| constant_part(&form.replace("CODE", code).replace("NUMBER", number));
            assert_eq!(
                cause("stolen_card", "4703"),
                cause("stolen_card", "12"),
                "{form}"
            );
            assert_ne!(
                cause("stolen_card", "4703"),
                cause("expired", "4703"),
                "{form}"
            );
        }
        let with_status = |status| constant_part(&format!(r#"got {{"status":{status},"id":7}}"#));
        assert_ne!(with_status(402), with_status(503));
    }
}
