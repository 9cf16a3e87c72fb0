//! Finds a text in another without taking a part of a tag, a key or an id for the whole.

/// Returns whether a character can be inside a name such as `customer:7`.
fn is_in_word(c: char) -> bool {
    c.is_alphanumeric() || "-_:./@#".contains(c)
}

/// Returns the rest of the word that goes on with these characters. Punctuation at its end is no
/// part of it.
fn rest_of_word(beyond: impl Iterator<Item = char>) -> String {
    // No tag or key is longer than 256 characters.
    let rest: String = beyond.take(256).take_while(|c| is_in_word(*c)).collect();
    rest.trim_end_matches(|c: char| !c.is_alphanumeric()).into()
}

/// Returns whether these characters continue a number with a separator, as `,000` and `.5` continue
/// `100`.
fn continues_number(mut beyond: impl Iterator<Item = char>) -> bool {
    let is_separator = |c| ".,'’\u{a0}\u{2009}\u{202f}".contains(c);
    beyond.next().is_some_and(is_separator) && beyond.next().is_some_and(|c| c.is_ascii_digit())
}

/// For each occurrence of `words` in `text`, returns the parts of a longer word around it: the part
/// before it, reversed, and the part after it. Skips occurrences inside a number with separators.
fn cuts<'a>(text: &'a str, words: &'a str) -> impl Iterator<Item = [String; 2]> + 'a {
    text.match_indices(words).filter_map(move |(at, _)| {
        let before = text[..at].chars().rev();
        let after = text[at + words.len()..].chars();

        let is_digit = |c: char| c.is_ascii_digit();
        if (words.starts_with(is_digit) && continues_number(before.clone()))
            || (words.ends_with(is_digit) && continues_number(after.clone()))
            || (words.chars().rev().nth(1).is_some_and(is_digit)
                && continues_number(words.chars().next_back().into_iter().chain(after.clone())))
        {
            return None;
        }

        Some([
            rest_of_word(before.take_while(|_| words.starts_with(is_in_word))),
            rest_of_word(after.take_while(|_| words.ends_with(is_in_word))),
        ])
    })
}

/// Returns whether a text has these words, ignoring case, and not only inside longer ones such as
/// `customer:7-b`.
#[must_use]
pub fn has_words(text: &str, words: &str) -> bool {
    cuts(&text.to_lowercase(), &words.to_lowercase()).any(|cut| cut.iter().all(String::is_empty))
}

/// Returns whether an error contains a text, ignoring case. `timeout` is in `ReadTimeout`. But a
/// match does not count if it is only a part of a number, or of one of the job's `labels` (its tags
/// and keys).
pub(super) fn mentions(error: &str, words: &str, labels: &[&str]) -> bool {
    let error = error.to_lowercase();
    let words = words.to_lowercase();
    let mut parts = words.split(|c| !is_in_word(c));
    let first = parts.next().unwrap_or_default();
    let last = parts.next_back();

    let labels = labels.iter().map(|label| label.to_lowercase());
    let labels = Vec::from_iter(labels.filter(|label| error.contains(label)));
    let is_in_label = |word: &str| labels.iter().any(|label| label.contains(word));

    let has_digit_first = |text: &str| text.starts_with(|c: char| c.is_ascii_digit());
    let cuts_number = |word: &str, rest: &str| {
        word.contains(|c: char| c.is_ascii_digit())
            && rest.starts_with(|c: char| c.is_alphanumeric() || "-_".contains(c))
    };

    cuts(&error, &words).any(|[before, after]| {
        let start = before.chars().rev().collect::<String>() + first;
        let (start, end) = match last {
            Some(last) => (start, format!("{last}{after}")),
            None => (start.clone() + &after, start + &after),
        };

        (before.is_empty()
            || !((has_digit_first(first) && has_digit_first(&before)) || is_in_label(&start)))
            && (after.is_empty()
                || !(cuts_number(last.unwrap_or(first), &after) || is_in_label(&end)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_is_found_by_a_part_unless_that_cuts_a_number_or_a_label() {
        let labels = ["tenant:acmecorp", "acme-eu", "timeouts-team"];
        for (error, words, expected) in [
            ("ReadTimeout: no answer", "timeout", true),
            ("GET https://api.bank.example failed", "bank", true),
            ("status:503, try later", "503", true),
            ("connect to 10.0.0.1:5432", "10.0.0.1", true),
            ("customer:7.", "Customer:7", true),
            ("customer:71, not customer:7", "customer:7", true),
            ("quota of tenant:acmecorp", "of tenant:acmecorp", true),
            ("E11000 duplicate key", "11000", true),
            ("http_503", "503", true),
            ("too many timeouts", "timeout", true),
            ("customer:71 is locked", "customer:7", false),
            ("customer:7-b is locked", "customer:7", false),
            ("order 14711 failed", "4711 failed", false),
            ("no order 47110", "no order 4711", false),
            ("child 0190a8f1-7c3e is dead", "0190a8f1", false),
            ("quota of tenant:acmecorp", "of tenant:acme", false),
            ("acme-eu is locked", "acme", false),
            ("over the limit of 100, try later", "limit of 100", true),
            ("over the limit of 100.", "limit of 100", true),
            ("over the limit of 100,000", "limit of 100", false),
            ("over the limit of 100.5", "limit of 100", false),
            ("over the limit of 100'000", "limit of 100", false),
            ("over the limit of 100,000", "limit of 100,", false),
            ("has 1,100 items", "100 items", false),
            ("has 0.5 left", "5 left", false),
        ] {
            assert_eq!(mentions(error, words, &labels), expected, "{error}");
        }
    }
}
