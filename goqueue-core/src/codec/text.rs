//! The errors and log lines of jobs, which often quote their payloads.
//!
//! A backend has one text column or field for an error, and none that could mark it as encrypted. So
//! the mark is in the text: `encrypted:LABEL:DATA`. Texts are never compressed, so that those of a
//! program that only compresses stay readable.
//!
//! Errors are plain while they are in memory. The code that stores one first shortens it, and then
//! calls `conceal`, since a shortened ciphertext cannot be decrypted. The code that reads one calls
//! `reveal`.

use super::{
    Codecs, DecodeError, Encoded,
    encoded::{is_label, join},
    without_reply,
};

const MARK: &str = "encrypted:";
/// The start of what is shown for a text that cannot be decrypted.
const UNREADABLE: &str = "(encrypted";

/// A value that contains errors or log lines of jobs.
pub(crate) trait Texts {
    fn each_text(&mut self, change: &mut dyn FnMut(&mut String));
}

impl Codecs {
    /// Encrypts the texts of a value that is about to be stored, if this handle encrypts.
    pub(crate) fn conceal<T: Texts>(&self, mut value: T) -> T {
        if !self.has_keys() {
            return value;
        }

        value.each_text(&mut |text| {
            let mut data = text.clone().into_bytes();
            match self.encrypt("", &mut data) {
                Ok(None) => {}
                Ok(Some(label)) => *text = format!("{MARK}{}", join(&[label], &data, "")),
                // The job has to be settled all the same, and its error must not be stored plain.
                Err(error) => *text = format!("(failed to encrypt this text: {error})"),
            }
        });
        value
    }

    /// Decrypts the texts of a stored value. A text that cannot be decrypted is replaced by the
    /// reason, which is the same for all texts under one key.
    pub(crate) fn reveal<T: Texts>(&self, mut value: T) -> T {
        value.each_text(&mut |text| {
            if let Some(encoded) = concealed(text) {
                *text = match self.decode_text(&Encoded::from(encoded.to_owned())) {
                    Ok(plain) => plain,
                    Err(error @ DecodeError::Missing(_)) => format!("{UNREADABLE}: {error})"),
                    // SQS cuts the error of a dead letter whose body leaves little room.
                    Err(DecodeError::Damaged(_)) => format!("{UNREADABLE}, and cut or damaged)"),
                };
            }
            if self.hides_replies {
                text.truncate(without_reply(text).len());
            }
        });
        value
    }
}

/// Returns whether `reveal` has put this text in the place of one that it cannot decrypt.
pub(crate) fn is_unreadable(text: &str) -> bool {
    text.starts_with(UNREADABLE)
}

/// Returns `LABEL:DATA` if the text is encrypted.
fn concealed(text: &str) -> Option<&str> {
    let encoded = text.strip_prefix(MARK)?;
    let (label, data) = encoded.split_once(':')?;
    let is_base64 = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    (is_label(label) && data.bytes().all(is_base64)).then_some(encoded)
}

/// Returns the label of a text, if it is encrypted.
pub(crate) fn label_of_text(text: &str) -> Option<&str> {
    Some(concealed(text)?.split_once(':')?.0)
}

/// Returns the label of each encrypted text in some JSON. No writer of JSON escapes their
/// characters.
pub(crate) fn labels_of_texts(json: &str) -> impl Iterator<Item = &str> {
    json.split('"').filter_map(label_of_text)
}

impl Texts for String {
    fn each_text(&mut self, change: &mut dyn FnMut(&mut String)) {
        change(self);
    }
}

impl<T: Texts> Texts for Option<T> {
    fn each_text(&mut self, change: &mut dyn FnMut(&mut String)) {
        self.iter_mut().for_each(|one| one.each_text(change));
    }
}

impl<T: Texts> Texts for Vec<T> {
    fn each_text(&mut self, change: &mut dyn FnMut(&mut String)) {
        self.iter_mut().for_each(|one| one.each_text(change));
    }
}

#[cfg(all(test, feature = "encryption"))]
mod tests {
    use super::*;
    use crate::codec::Keys;

    #[test]
    fn a_text_comes_back_as_it_was_whatever_it_looks_like() {
        let codecs = Codecs::of(Keys::new("a", [1; 32]));
        let concealed = codecs.conceal(String::from("no such user: ann"));
        assert!(concealed.starts_with("encrypted:key.a.") && !concealed.contains("ann:"));

        for text in ["", "é\0\n", "encrypted: no", "encrypted:a:b", &concealed] {
            assert_eq!(codecs.reveal(codecs.conceal(text.to_owned())), text);
        }
    }

    #[test]
    fn a_plain_text_stays_and_an_unreadable_one_says_why() {
        let codecs = Codecs::of(Keys::new("a", [1; 32]));
        for text in ["timed out", "encrypted: file", "encrypted:zip: no password"] {
            assert_eq!(codecs.reveal(text.to_owned()), text);
        }

        let concealed = codecs.conceal(String::from("secret"));
        let without_key = Codecs::default().reveal(concealed.clone());
        assert!(without_key.starts_with("(encrypted: missing key or codec `key.a."));
        let cut = codecs.reveal(concealed[..concealed.len() - 4].to_owned());
        assert_eq!(cut, "(encrypted, and cut or damaged)");
    }
}
