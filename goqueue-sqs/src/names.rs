//! Queue names on SQS, which have up to 80 letters, digits, `-` and `_`; names of FIFO queues end
//! in `.fifo`.

use goqueue_core::{Error, QueueName, Result};

/// The longest queue name on SQS.
const LONGEST: usize = 80;
/// The longest prefix. With a short prefix, even the longest queue names fit.
const LONGEST_PREFIX: usize = 40;
const DEAD: &str = "-dead";
const FIFO: &str = ".fifo";
/// The encoding of a dot.
const DOT: &str = "_-";

/// The queues on SQS that a queue of goqueue has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Jobs,
    DeadLetters,
}

/// Converts between queue names of goqueue and of SQS.
#[derive(Clone, Debug)]
pub(crate) struct Names {
    pub(crate) prefix: String,
    pub(crate) is_fifo: bool,
}

/// Checks a prefix.
pub(crate) fn check_prefix(prefix: &str) -> Result<(), String> {
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    if prefix.len() <= LONGEST_PREFIX && prefix.bytes().all(fits) {
        return Ok(());
    }

    Err(format!(
        "expected a prefix of up to {LONGEST_PREFIX} ASCII letters, digits, `-` or `_`, got \
         `{prefix}`"
    ))
}

impl Names {
    /// Returns the name on SQS of one of the queues of `queue`.
    pub(crate) fn on_sqs(&self, queue: &QueueName, kind: Kind) -> Result<String> {
        let text = queue.as_str();
        let refuse = |allowed| {
            Err(Error::Invalid {
                what: "queue name on SQS",
                given: text.to_owned(),
                allowed,
            })
        };

        if text.ends_with(DEAD) {
            return refuse("a name that does not end in `-dead` (reserved for dead letters)");
        }
        if text.contains(DOT) {
            return refuse("a name without `_-` (the encoding of a dot)");
        }

        let text = text.replace('.', DOT);
        let suffix = if self.is_fifo { FIFO } else { "" };
        // The name of the dead-letter queue has to fit as well, or dead letters would be lost.
        if self.prefix.len() + text.len() + DEAD.len() + suffix.len() > LONGEST {
            return refuse(
                "at most 80 characters, including the prefix, `-dead`, two characters per dot, and \
                 `.fifo` for FIFO queues",
            );
        }

        let kind = if kind == Kind::Jobs { "" } else { DEAD };
        Ok(format!("{}{text}{kind}{suffix}", self.prefix))
    }

    /// Returns the queue whose jobs or dead letters are stored under this name, if it belongs to
    /// goqueue.
    pub(crate) fn queue_of(&self, name: &str) -> Option<QueueName> {
        let text = name.strip_prefix(&self.prefix)?;
        let text = match text.strip_suffix(FIFO) {
            Some(text) if self.is_fifo => text,
            None if !self.is_fifo => text,
            _ => return None,
        };
        let text = text.strip_suffix(DEAD).unwrap_or(text);
        QueueName::new(text.replace(DOT, ".")).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(prefix: &str, is_fifo: bool) -> Names {
        Names {
            prefix: prefix.into(),
            is_fifo,
        }
    }

    fn jobs(names: &Names, queue: &str) -> Result<String> {
        names.on_sqs(&QueueName::new(queue).unwrap(), Kind::Jobs)
    }

    #[test]
    fn names_are_converted_back_unchanged() {
        for (prefix, is_fifo) in [("", false), ("shop-", false), ("shop-", true)] {
            let names = names(prefix, is_fifo);
            for text in ["mail", "mail.out", "a-b_c", "a._b", "_.", ".-", "deadline"] {
                let queue = QueueName::new(text).unwrap();
                let on_sqs = |kind| names.on_sqs(&queue, kind).unwrap();
                let jobs = on_sqs(Kind::Jobs);
                let dead = on_sqs(Kind::DeadLetters);

                assert_ne!(jobs, dead);
                assert_eq!(names.queue_of(&jobs), Some(queue.clone()), "{jobs}");
                assert_eq!(names.queue_of(&dead), Some(queue), "{dead}");
            }
        }
    }

    #[test]
    fn no_two_queues_share_a_name() {
        let names = names("", false);
        let texts = [
            "a.b", "a_b", "a-b", "a_.b", "a._b", "a.-b", "a-.b", "a..b", "a__b",
        ];

        let mut all: Vec<_> = texts
            .iter()
            .map(|text| jobs(&names, text).unwrap())
            .collect();
        all.sort();
        all.dedup();
        assert_eq!(all.len(), texts.len());
    }

    #[test]
    fn the_kind_of_the_queue_is_part_of_its_name() {
        let queue = QueueName::new("mail.out").unwrap();
        assert_eq!(
            names("shop-", false)
                .on_sqs(&queue, Kind::DeadLetters)
                .unwrap(),
            "shop-mail_-out-dead"
        );
        assert_eq!(
            jobs(&names("shop-", true), "mail.out").unwrap(),
            "shop-mail_-out.fifo"
        );

        assert_eq!(names("", false).queue_of("mail.fifo"), None);
        assert_eq!(names("", true).queue_of("mail"), None);
        assert_eq!(names("shop-", false).queue_of("mail"), None);
    }

    #[test]
    fn ambiguous_and_long_names_are_refused() {
        let long = "q".repeat(64);
        for (prefix, text, part) in [
            ("", "mail-dead", "`-dead`"),
            ("", "a_-b", "`_-`"),
            ("seventeen-letters", long.as_str(), "80 characters"),
        ] {
            let error = jobs(&names(prefix, false), text).unwrap_err();
            assert!(error.to_string().contains(part), "{error}");
        }

        assert!(jobs(&names("short-", true), &long).is_ok());
        assert!(check_prefix(&"p".repeat(41)).is_err());
    }
}
