//! Checks that no text contains a word from the list below.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests too")]

use std::ffi::OsStr;
use std::fs;

use crate::files::{files, root};

/// The words to avoid, and what to write instead. `|` separates the forms of a word.
const WORDS: [(&str, &str); 9] = [
    ("allowed is", "expected …, got …"),
    ("/// answers", "/// Returns"),
    ("anew", "again"),
    ("bury|buries|buried|burial|burying", "dead-letter"),
    ("mend|mends|mended|mending", "fix"),
    ("nobody", "no worker, no client"),
    ("somebody", "another worker, another client"),
    ("steer|steers|steered|steering", "control, administration"),
    ("whoever", "the worker that, the client that"),
];

const EXTENSIONS: [&str; 5] = ["rs", "md", "sql", "lua", "toml"];

/// Returns the line number, the word and its replacement for every word to avoid in `text`.
fn found_in(text: &str) -> Vec<(usize, &'static str, &'static str)> {
    let mut found = Vec::new();
    for (index, line) in text.lines().enumerate() {
        let line = line.to_lowercase();
        for (forms, better) in WORDS {
            let forms = forms.split('|').filter(|form| has_word(&line, form));
            found.extend(forms.map(|form| (index + 1, form, better)));
        }
    }
    found
}

/// Returns whether `line` contains `word`, but not as part of a longer word or of an identifier.
fn has_word(line: &str, word: &str) -> bool {
    let is_outside = |next: char| !next.is_alphanumeric() && next != '_';
    line.match_indices(word).any(|(start, _)| {
        let before = line[..start].chars().next_back();
        let after = line[start + word.len()..].chars().next();
        before.is_none_or(is_outside) && after.is_none_or(is_outside)
    })
}

#[test]
fn no_text_contains_a_word_to_avoid() {
    let mut found = Vec::new();
    for path in files() {
        let extension = path.extension().and_then(OsStr::to_str).unwrap_or_default();
        // This file contains the list.
        if !EXTENSIONS.contains(&extension) || path.ends_with("xtask/tests/tasks/words.rs") {
            continue;
        }
        let bytes = fs::read(root().join(&path)).unwrap();
        for (line, word, better) in found_in(&String::from_utf8_lossy(&bytes)) {
            let path = path.display();
            found.push(format!("{path}:{line}: `{word}`; write: {better}"));
        }
    }
    assert!(found.is_empty(), "\n{}", found.join("\n"));
}

#[test]
fn every_word_to_avoid_is_found() {
    for (forms, better) in WORDS {
        for form in forms.split('|') {
            let text = format!("first line\nsecond: {}, and more\n", form.to_uppercase());
            assert_eq!(found_in(&text), [(2, form, better)]);
        }
    }
}

#[test]
fn identifiers_and_longer_words_are_not_found() {
    assert!(found_in("fn a_nack_blocks_nobody() {} // amend, Canterbury").is_empty());
}
