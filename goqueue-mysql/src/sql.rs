//! The text of the statements.
//!
//! Most calls are sent as text with several statements at once: claiming a hundred jobs takes two
//! round trips instead of five. Only numbers, validated names and hexadecimal literals are inserted
//! into the text, so nothing needs escaping. Large values are bound instead.

use std::{
    collections::BTreeMap,
    fmt::{self, Display, Write},
};

use goqueue_core::QueueName;

/// Returns the text of `sql/NAME.sql` for tables with this prefix. The compiler checks that all
/// placeholders have a value.
macro_rules! sql {
    ($name:literal, $prefix:expr $(, $slot:ident = $value:expr)* $(,)?) => {
        $crate::sql::without_comments(format!(
            concat!(
                // Prints nothing. `format!` refuses unused arguments, and not every statement uses
                // `now` and `prefix`.
                "{now:.0}{prefix:.0}",
                include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/src/sql/", $name, ".sql")),
            ),
            now = $crate::clock::NOW,
            prefix = $prefix,
            $($slot = $value,)*
        ))
    };
}
pub(crate) use sql;

/// Begins a transaction. Sessions are READ COMMITTED, so that only the named rows are locked.
pub(crate) const BEGIN: &str = "START TRANSACTION;\n";
pub(crate) const COMMIT: &str = "COMMIT;\n";

/// Sets a savepoint. Rolling back to it at once fails if no transaction is open, because the server
/// has rolled it back; otherwise each statement would be committed by itself.
pub(crate) const MARK: &str =
    "SAVEPOINT goqueue_enqueue;\nROLLBACK TO SAVEPOINT goqueue_enqueue;\n";
pub(crate) const BACK_TO_MARK: &str = "ROLLBACK TO SAVEPOINT goqueue_enqueue;\n";

/// Removes the comment lines at the beginning of a file, and the carriage returns of a checkout
/// with CRLF.
pub(crate) fn without_comments(mut text: String) -> String {
    if text.contains('\r') {
        text = text.replace('\r', "");
    }

    let comments = text.lines().take_while(|line| line.starts_with("--"));
    let end: usize = comments.map(|line| line.len() + 1).sum();
    text.drain(..end);
    text
}

/// The most bytes to send to the server at once: half of the smallest default of
/// `max_allowed_packet`.
const MOST_BYTES: usize = 512 * 1024;

/// Statements that are sent together.
#[derive(Clone, Debug, Default)]
pub(crate) struct Message {
    text: String,
    statements: usize,
    /// Where the text may be cut.
    ends: Vec<usize>,
}

impl Message {
    pub(crate) fn new() -> Self {
        Self::default()
    }

    /// Adds statements, each of which ends with a semicolon and a line break. Returns the index of
    /// the first one's result.
    pub(crate) fn add(&mut self, text: impl AsRef<str>) -> usize {
        let place = self.statements;
        let text = text.as_ref();
        self.text.push_str(text);
        self.statements += text.matches(";\n").count();
        self.ends.push(self.text.len());
        place
    }

    /// Creates a message from a single statement.
    pub(crate) fn of(text: &str) -> Self {
        Self {
            text: text.into(),
            statements: 1,
            ends: vec![text.len()],
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.statements == 0
    }

    /// Splits the text into packets that any server accepts, as far as the statements allow.
    pub(crate) fn into_packets(self) -> Vec<String> {
        if self.text.len() <= MOST_BYTES {
            return vec![self.text];
        }

        let mut packets = Vec::new();
        let mut start = 0;
        let mut end = 0;
        for next in self.ends {
            if next - start > MOST_BYTES && end > start {
                packets.push(self.text[start..end].to_owned());
                start = end;
            }
            end = next;
        }

        packets.push(self.text[start..].to_owned());
        packets
    }
}

/// A queue name as a literal. Its characters need no escaping.
pub(crate) struct Name<'a>(pub(crate) &'a QueueName);

impl Display for Name<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "'{}'", self.0)
    }
}

/// Bytes as a hexadecimal literal.
pub(crate) struct Hex<'a>(pub(crate) &'a [u8]);

impl Display for Hex<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("x'")?;

        // A payload may have megabytes, so it is encoded in pieces and not into a second string.
        let mut digits = [0; 256];
        for bytes in self.0.chunks(digits.len() / 2) {
            let digits = &mut digits[..bytes.len() * 2];
            hex::encode_to_slice(bytes, digits).map_err(|_| fmt::Error)?;
            f.write_str(str::from_utf8(digits).map_err(|_| fmt::Error)?)?;
        }

        f.write_str("'")
    }
}

/// Returns a condition for rows by queue and key, with one list per queue. Servers take quadratic
/// time to parse pairs joined by OR.
pub(crate) fn by_key<'a>(
    column: &str,
    keys: impl IntoIterator<Item = (&'a QueueName, &'a [u8])>,
) -> String {
    let mut queues: BTreeMap<&QueueName, Vec<&[u8]>> = BTreeMap::new();
    for (queue, key) in keys {
        queues.entry(queue).or_default().push(key);
    }

    joined(queues, " OR ", |text, (queue, keys)| {
        let keys = joined(keys, ",", |text, key| write!(text, "{}", Hex(key)));
        write!(text, "(queue = {} AND {column} IN ({keys}))", Name(queue))
    })
}

/// The most bytes of rows per statement: well below every server's limit, and large enough to make
/// the round trip negligible.
const MOST_BYTES_OF_ROWS: usize = 256 * 1024;

/// Splits rows into chunks for one statement each: up to `most` rows, whose sizes are limited too.
pub(crate) fn chunks<T>(
    rows: &[T],
    most: usize,
    size: impl Fn(&T) -> usize,
) -> impl Iterator<Item = &[T]> {
    let mut count = 0;
    let mut bytes = 0;

    rows.chunk_by(move |row, next| {
        count += 1;
        bytes += size(row);
        let fits = count < most && bytes + size(next) <= MOST_BYTES_OF_ROWS;
        if !fits {
            (count, bytes) = (0, 0);
        }
        fits
    })
}

/// Joins items with a separator.
pub(crate) fn joined<T>(
    items: impl IntoIterator<Item = T>,
    separator: &str,
    mut write: impl FnMut(&mut String, T) -> fmt::Result,
) -> String {
    let mut text = String::new();
    for item in items {
        if !text.is_empty() {
            text.push_str(separator);
        }
        // Writing to a string cannot fail.
        let _ = write(&mut text, item);
    }
    text
}

/// Joins numbers with commas.
pub(crate) fn list(numbers: impl IntoIterator<Item = u64>) -> String {
    joined(numbers, ",", |text, number| write!(text, "{number}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_statement_is_filled_and_has_no_comments() {
        let text = sql!("fetch", "p", seqs = list([1, 2]));
        assert!(text.starts_with("SELECT seq, "), "{text}");
        assert!(
            text.ends_with("FROM p_jobs WHERE seq IN (1,2);\n"),
            "{text}"
        );
        assert_eq!(without_comments("-- a\n-- b\n".into()), "");
    }

    #[test]
    fn every_file_gives_the_same_statements_with_crlf() {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/src/sql");
        let files =
            [folder, &format!("{folder}/log")].map(|folder| std::fs::read_dir(folder).unwrap());

        for file in files
            .into_iter()
            .flatten()
            .flatten()
            .filter(|file| file.path().is_file())
        {
            let text = std::fs::read_to_string(file.path())
                .unwrap()
                .replace('\r', "");
            let with_crlf = without_comments(text.replace('\n', "\r\n"));
            assert_eq!(with_crlf, without_comments(text), "{file:?}");
        }
    }

    #[test]
    fn rows_are_split_by_number_and_size() {
        let split = |rows: &[usize]| -> Vec<usize> {
            chunks(rows, 100, |bytes| *bytes)
                .map(<[usize]>::len)
                .collect()
        };

        assert!(split(&[]).is_empty());
        assert_eq!(split(&[1; 250]), [100, 100, 50]);
        assert_eq!(split(&[100_000; 5]), [2, 2, 1]);
        assert_eq!(split(&[1, MOST_BYTES_OF_ROWS + 1, 1]), [1, 1, 1]);
    }

    #[test]
    fn a_message_says_where_its_results_are() {
        let mut message = Message::new();
        assert_eq!(message.add(BEGIN), 0);
        assert_eq!(message.add(MARK), 1);
        assert_eq!(message.add(COMMIT), 3);
    }

    #[test]
    fn bytes_of_any_number_become_hexadecimal() {
        for length in [0, 1, 127, 128, 129, 300] {
            let bytes: Vec<u8> = (0..length).map(|n| (n % 256) as u8).collect();
            let plain: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
            assert_eq!(Hex(&bytes).to_string(), format!("x'{plain}'"));
        }
    }

    #[test]
    fn keys_of_a_queue_are_one_list() {
        let a = QueueName::new("a").unwrap();
        let b = QueueName::new("b").unwrap();
        let keys: [(_, &[u8]); 3] = [(&b, &[1]), (&a, &[2]), (&b, &[3])];
        assert_eq!(
            by_key("k", keys),
            "(queue = 'a' AND k IN (x'02')) OR (queue = 'b' AND k IN (x'01',x'03'))"
        );
    }

    #[test]
    fn a_long_message_is_cut_between_statements() {
        let statement = |length| format!("SELECT '{}';\n", "x".repeat(length));
        let mut message = Message::new();
        for _ in 0..5 {
            message.add(statement(MOST_BYTES / 2 - 20));
        }
        message.add(statement(MOST_BYTES * 2));

        let packets = message.into_packets();
        let statements = |packet: &String| packet.matches("SELECT").count();
        assert_eq!(
            packets.iter().map(statements).collect::<Vec<_>>(),
            [2, 2, 1, 1]
        );
        assert!(packets.iter().all(|packet| packet.ends_with(";\n")));
    }
}
