//! Finds the requests in what a client sends to its server.

use std::collections::HashMap;

/// A request, which the client needs an answer to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Request {
    /// Tries to lease jobs of so many queues.
    Claim(usize),
    /// Reads or writes records of the state store.
    State,
    Other,
}

/// The state of one connection.
#[derive(Clone, Debug)]
pub(crate) enum Protocol {
    Redis,
    Mysql,
    Postgres {
        has_started: bool,
        /// The prepared statements, by name.
        prepared: HashMap<Vec<u8>, Request>,
        bound: Request,
    },
}

impl Protocol {
    pub(crate) fn postgres() -> Self {
        Self::Postgres {
            has_started: false,
            prepared: HashMap::new(),
            bound: Request::Other,
        }
    }

    /// Returns the length of the first message, and the request that it completes. `None` if bytes
    /// are missing.
    pub(super) fn read(&mut self, bytes: &[u8]) -> Option<(usize, Option<Request>)> {
        match self {
            Self::Redis => {
                let (arguments, mut end) = redis_number(bytes, 0)?;
                for _ in 0..arguments {
                    let (length, start) = redis_number(bytes, end)?;
                    end = start + length + 2;
                }
                Some((end, Some(of_redis(bytes.get(..end)?))))
            }
            Self::Mysql => {
                let [a, b, c, sequence] = *bytes.first_chunk()?;
                let end = 4 + u32::from_le_bytes([a, b, c, 0]) as usize;
                let packet = bytes.get(..end)?;
                Some((end, (sequence == 0).then(|| of_sql(packet, "SKIP LOCKED"))))
            }
            Self::Postgres {
                has_started,
                prepared,
                bound,
            } => {
                // The first message has no type.
                let head = usize::from(*has_started);
                let end = head + u32::from_be_bytes(*bytes.get(head..)?.first_chunk()?) as usize;
                let body = bytes.get(head + 4..end)?;
                *has_started = true;
                let mut texts = body.split(|byte| *byte == 0);
                match bytes[0] {
                    b'P' => {
                        let request = of_sql(body, "FOR NO KEY UPDATE SKIP LOCKED");
                        prepared.insert(texts.next()?.into(), request);
                    }
                    b'B' => *bound = *prepared.get(texts.nth(1)?).unwrap_or(&Request::Other),
                    b'S' | b'Q' => {
                        return Some((end, Some(std::mem::replace(bound, Request::Other))));
                    }
                    _ => {}
                }
                Some((end, None))
            }
        }
    }
}

/// Reads a line such as `*3` or `$12`. Returns its number and its end.
fn redis_number(bytes: &[u8], start: usize) -> Option<(usize, usize)> {
    let line = bytes.get(start + 1..)?;
    let length = line.iter().position(|byte| *byte == b'\n')?;
    let number = str::from_utf8(&line[..length]).ok()?.trim().parse().ok()?;
    Some((number, start + length + 2))
}

fn count(bytes: &[u8], text: &str) -> usize {
    // Keys and the text of a statement come before any payload.
    let start = &bytes[..bytes.len().min(32 * 1024)];
    String::from_utf8_lossy(start).matches(text).count()
}

/// Scripts are recognized by their keys.
fn of_redis(command: &[u8]) -> Request {
    let has = |text| count(&command[..command.len().min(1_024)], text) > 0;
    let has_keys_of_claim = has(":2:scheduled") && has(":2:running") && !has(":2:blocked");
    // The script that lists the ready priorities has the same six keys, but no arguments.
    if has_keys_of_claim && !command.starts_with(b"*9\r\n") {
        Request::Claim(1)
    } else if has(":state:") {
        Request::State
    } else {
        Request::Other
    }
}

fn of_sql(statement: &[u8], claim: &str) -> Request {
    match count(statement, claim) {
        _ if count(statement, "goqueue_records") > 0 => Request::State,
        0 => Request::Other,
        queues => Request::Claim(queues),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_counts_once_it_is_whole() {
        let redis = &b"*2\r\n$4\r\nMGET\r\n$15\r\nq:2:state:pause\r\n"[..];
        let mysql = b"\x0c\0\0\0\x03SKIP LOCKED";
        for (mut protocol, bytes, request) in [
            (Protocol::Redis, redis, Request::State),
            (Protocol::Mysql, mysql, Request::Claim(1)),
        ] {
            assert!((0..bytes.len()).all(|end| protocol.read(&bytes[..end]).is_none()));
            let found = protocol.read(&bytes.repeat(2));
            assert_eq!(found, Some((bytes.len(), Some(request))));
        }
    }

    #[test]
    fn a_prepared_statement_is_recognized_by_its_name() {
        let mut protocol = Protocol::postgres();
        let messages: [&[u8]; 5] = [
            b"\0\0\0\x08\0\x03\0\0",
            b"P\0\0\0\x16s\0goqueue_records\0",
            b"S\0\0\0\x04",
            b"B\0\0\0\x07\0s\0",
            b"S\0\0\0\x04",
        ];
        let found = messages.map(|message| protocol.read(message).unwrap().1);
        let (other, state) = (Some(Request::Other), Some(Request::State));
        assert_eq!(found, [None, None, other, None, state]);
    }
}
