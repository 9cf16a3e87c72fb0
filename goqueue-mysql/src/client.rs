//! Statements for the program's own SQL client. Such clients prepare and cache each distinct
//! statement text.
//!
//! The server has one limit on the prepared statements of all its clients. So there are only a few
//! texts: all values are bound, and a statement has one of three numbers of rows.

use goqueue_core::transaction::Statement;

/// The numbers of rows per statement.
pub(crate) const ROWS: [usize; 3] = [64, 8, 1];

/// Splits rows into chunks whose lengths are in `ROWS`. If the statement is not prepared, all rows
/// form one chunk.
pub(crate) fn fixed<T>(mut rows: &[T], is_prepared: bool) -> impl Iterator<Item = &[T]> {
    std::iter::from_fn(move || {
        let length = ROWS.into_iter().find(|length| *length <= rows.len())?;
        rows.split_off(..if is_prepared { length } else { rows.len() })
    })
}

/// Turns the values in a text into placeholders: hexadecimal literals, the queue at the start of a
/// row or after `=`, and numbers after `+`. No literal contains a quote.
pub(crate) fn with_placeholders(text: &str) -> Statement {
    let mut sql = String::new();
    let mut values = Vec::new();
    // The parts alternate between SQL code and the contents of literals.
    let mut parts = text.split('\'');

    while let Some(code) = parts.next() {
        let mut terms = code.split("+ ");
        sql.extend(terms.next());
        for term in terms {
            let rest = term.trim_start_matches(|c: char| c == '-' || c.is_ascii_digit());
            sql.push_str("+ ");
            if rest.len() < term.len() {
                sql.push_str("CAST(? AS SIGNED)");
                values.push(term[..term.len() - rest.len()].to_owned());
            }
            sql.push_str(rest);
        }

        let Some(literal) = parts.next() else {
            break;
        };
        if code.ends_with('x') {
            sql.pop();
            sql.push_str("UNHEX(?)");
        } else if code.ends_with('(') || code.ends_with("= ") {
            sql.push('?');
        } else {
            sql.extend(["'", literal, "'"]);
            continue;
        }
        values.push(literal.to_owned());
    }

    Statement::new(sql, values, text.starts_with("SELECT"))
}
