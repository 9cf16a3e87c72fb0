//! A stored job: the content of its envelope, and its formatted payload.

use std::time::Duration;

use goqueue_core::{
    BatchId, Envelope, Queue,
    driver::{DeadLetterInfo, JobInfo},
    state::Fleet,
};
use serde::Deserialize;
use tokio::time::timeout;

use super::json::{Content, DeadLetter, Job, millis};

/// Shows jobs as workers run them: with the options that their types have in the deployed build.
#[derive(Debug)]
pub struct Deployed {
    queue: Queue,
    pub fleet: Fleet,
}

impl Deployed {
    /// Reads the reports of the workers. Jobs are also shown while the state store is unavailable,
    /// and then have their stored options.
    pub async fn read(queue: &Queue) -> Self {
        const PATIENCE: Duration = Duration::from_secs(4);

        let fleet = timeout(PATIENCE, queue.fleet()).await;
        Self {
            queue: queue.clone(),
            fleet: fleet.ok().and_then(Result::ok).unwrap_or_default(),
        }
    }

    pub fn job(&self, info: &JobInfo) -> Job {
        let mut job = job_in(&self.queue, info);
        self.update(&mut job.content, &info.body);
        job
    }

    pub fn dead_letter(&self, info: &DeadLetterInfo) -> DeadLetter {
        let mut letter = dead_letter_in(&self.queue, info);
        self.update(&mut letter.content, &info.body);
        letter
    }

    fn update(&self, content: &mut Content, body: &[u8]) {
        if let Ok(envelope) = Envelope::decode(body) {
            let options = self.fleet.options_of(&envelope);
            content.max_attempts = options.max_attempts;
            content.timeout_ms = limit_of(options.timeout).map(millis);
        }
    }
}

/// Returns the timeout of a job, unless it stands for no limit.
pub(crate) fn limit_of(timeout: Option<Duration>) -> Option<Duration> {
    timeout.filter(|time| millis(*time) < u64::MAX)
}

/// Decodes the stored bytes. If they are not an envelope, they are shown unchanged. An encoded
/// payload is left out.
pub fn content(body: &[u8]) -> Content {
    content_with(None, body)
}

/// Like [`content`], but also decodes an encoded payload if the queue has its key.
pub fn content_in(queue: &Queue, body: &[u8]) -> Content {
    content_with(Some(queue), body)
}

fn content_with(queue: Option<&Queue>, body: &[u8]) -> Content {
    match Envelope::decode(body) {
        Ok(mut envelope) => {
            let payload = match queue {
                _ if !envelope.is_encoded() => Ok(std::mem::take(&mut envelope.payload)),
                Some(queue) => queue
                    .payload_of(&envelope)
                    .map_err(|error| format!("failed to decode payload: {error}")),
                None => Err("the payload is encoded".to_owned()),
            };

            Content {
                name: Some(envelope.name),
                enqueued_at: Some(envelope.enqueued_at),
                max_attempts: envelope.max_attempts,
                timeout_ms: limit_of(envelope.timeout).map(millis),
                ordering_key: envelope.ordering_key,
                unique_key: envelope.unique_key,
                tags: envelope.tags,
                batch: batch_of(body),
                headers: envelope.headers,
                unreadable: payload.as_ref().err().cloned(),
                payload: payload.ok(),
                body: None,
            }
        }
        Err(error) => Content {
            name: None,
            enqueued_at: None,
            max_attempts: None,
            timeout_ms: None,
            ordering_key: None,
            unique_key: None,
            tags: Vec::new(),
            batch: None,
            headers: Default::default(),
            payload: None,
            unreadable: Some(error.to_string()),
            body: Some(String::from_utf8_lossy(body).into_owned()),
        },
    }
}

/// Returns the batch or workflow of a stored job. For a job of a fan-out that is the workflow, if
/// its envelope names one. For a packed job it is the one that the job stands for.
pub fn batch_of(body: &[u8]) -> Option<BatchId> {
    if let Ok(job) = Envelope::decode(body)
        && job.stands_for() != job.id
    {
        return job.stands_for().to_string().parse().ok();
    }

    #[derive(Deserialize)]
    struct Member {
        member_of: Membership,
    }

    #[derive(Deserialize)]
    struct Membership {
        id: BatchId,
        workflow: Option<BatchId>,
    }

    let Member { member_of } = serde_json::from_slice(body).ok()?;
    Some(member_of.workflow.unwrap_or(member_of.id))
}

pub fn job(info: &JobInfo) -> Job {
    job_with(None, info)
}

pub fn job_in(queue: &Queue, info: &JobInfo) -> Job {
    job_with(Some(queue), info)
}

fn job_with(queue: Option<&Queue>, info: &JobInfo) -> Job {
    Job {
        id: info.id.to_string(),
        attempts: info.attempts,
        due_in_ms: millis(info.due_in),
        last_error: info.last_error.clone(),
        content: content_with(queue, &info.body),
    }
}

pub fn dead_letter(info: &DeadLetterInfo) -> DeadLetter {
    dead_letter_with(None, info)
}

pub fn dead_letter_in(queue: &Queue, info: &DeadLetterInfo) -> DeadLetter {
    dead_letter_with(Some(queue), info)
}

fn dead_letter_with(queue: Option<&Queue>, info: &DeadLetterInfo) -> DeadLetter {
    DeadLetter {
        id: info.id.to_string(),
        queue: info.queue.to_string(),
        reason: info.reason.as_str(),
        error: info.error.clone(),
        attempts: info.attempts,
        died_at: info.died_at,
        content: content_with(queue, &info.body),
    }
}

/// How many levels of a payload are indented; deeper ones stay on one line.
const DEEPEST: usize = 32;

/// Indents JSON. Keeps the order of keys and the digits of numbers, which parsing into values would
/// change.
pub fn pretty(json: &str) -> String {
    let mut text = String::new();
    let break_line = |text: &mut String, depth: usize| {
        text.push('\n');
        text.push_str(&"  ".repeat(depth));
    };

    // This avoids recursion, since a payload may be nested as deeply as it is long.
    let mut depth = 0;
    let mut is_quoted = false;
    let mut is_escaped = false;
    let mut chars = json.chars().peekable();

    while let Some(c) = chars.next() {
        if is_quoted {
            text.push(c);
            is_quoted = is_escaped || c != '"';
            is_escaped = !is_escaped && c == '\\';
            continue;
        }

        match c {
            ' ' | '\t' | '\n' | '\r' => {}
            '{' | '[' => {
                text.push(c);
                while chars.next_if(char::is_ascii_whitespace).is_some() {}
                if let Some(close) = chars.next_if(|c| matches!(c, '}' | ']')) {
                    text.push(close);
                    continue;
                }

                depth += 1;
                if depth <= DEEPEST {
                    break_line(&mut text, depth);
                }
            }
            '}' | ']' => {
                if depth <= DEEPEST {
                    break_line(&mut text, depth - 1);
                }
                depth -= 1;
                text.push(c);
            }
            ',' if depth <= DEEPEST => {
                text.push(c);
                break_line(&mut text, depth);
            }
            ',' | ':' => {
                text.push(c);
                text.push(' ');
            }
            c => {
                is_quoted = c == '"';
                text.push(c);
            }
        }
    }

    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_payload_keeps_its_order_and_its_digits() {
        let raw = r#"{"z":[1.10,{"a":12345678901234567890123}],"a":{ },"b":[],"c":"x\u0007\",\\"}"#;
        let expected = r#"{
  "z": [
    1.10,
    {
      "a": 12345678901234567890123
    }
  ],
  "a": {},
  "b": [],
  "c": "x\u0007\",\\"
}"#;

        assert_eq!(pretty(raw), expected);
    }

    #[test]
    fn a_payload_may_be_nested_as_deeply_as_it_is_long() {
        let raw = format!("{}{}", "[".repeat(500_000), "]".repeat(500_000));
        let text = pretty(&raw);
        assert_eq!(text.split_whitespace().collect::<String>(), raw);
        assert_eq!(text.lines().count(), 65);
    }

    #[test]
    fn a_job_of_a_fan_out_names_its_workflow_or_else_its_batch() {
        let batch = "0190a8f1-7c3e-7b4a-9d2e-3f1a5b6c7d8e";
        let workflow = "0190a8f1-7c3e-7b4a-9d2e-000000000000";
        let of = |fields: String| batch_of(format!(r#"{{"member_of":{{{fields}}}}}"#).as_bytes());

        assert_eq!(of(format!(r#""id":"{batch}""#)), batch.parse().ok());
        assert_eq!(
            of(format!(r#""id":"{batch}","workflow":"{workflow}""#)),
            workflow.parse().ok()
        );
        assert_eq!(batch_of(b"{}"), None);
    }

    #[test]
    fn what_is_no_envelope_is_shown_as_it_is() {
        let content = content(b"not a job");
        assert_eq!(content.body.as_deref(), Some("not a job"));
        assert!(
            content
                .unreadable
                .unwrap()
                .starts_with("not a job envelope")
        );
    }
}
