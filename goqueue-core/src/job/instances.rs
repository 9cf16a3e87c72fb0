//! The names of the instances of generic job types.

use std::{any::TypeId, collections::BTreeMap};

use parking_lot::Mutex;

use super::{Job, MAX_JOB_NAME, aliases};

/// A name that the derive macro joins from constants.
#[doc(hidden)]
#[derive(Debug)]
pub struct JoinedName([u8; MAX_JOB_NAME], usize);

impl JoinedName {
    /// Joins the parts.
    ///
    /// # Panics
    /// If the name is too long, which in a constant is a compile error.
    #[must_use]
    pub const fn of(mut parts: &[&str]) -> Self {
        let mut bytes = [0; MAX_JOB_NAME];
        let mut length = 0;

        while let [part, rest @ ..] = parts {
            assert!(
                length + part.len() <= MAX_JOB_NAME,
                "expected a job name of at most 128 bytes"
            );

            let free = bytes.split_at_mut(length).1;
            free.split_at_mut(part.len())
                .0
                .copy_from_slice(part.as_bytes());
            (length, parts) = (length + part.len(), rest);
        }

        Self(bytes, length)
    }

    /// Returns the name.
    #[must_use]
    pub const fn as_str(&self) -> &str {
        match str::from_utf8(self.0.split_at(self.1).0) {
            Ok(name) => name,
            Err(_) => "",
        }
    }
}

/// Notes that this process enqueues or runs a job type. Logs an error, once, if another instance of
/// a generic type has its name.
pub(crate) fn note_instance<J: Job>() {
    /// The first type of each name; `None` after it was logged.
    static FIRST: Mutex<BTreeMap<&str, Option<(TypeId, &str)>>> = Mutex::new(BTreeMap::new());

    if !J::ALIASES.is_empty() {
        aliases::note(J::NAME, J::ALIASES, J::NAMES_OF_VARIANTS);
    }

    if !J::IS_GENERIC {
        return;
    }

    let id = TypeId::of::<J>();
    let second = std::any::type_name::<J>();
    let other = (FIRST.lock().entry(J::NAME).or_insert(Some((id, second))))
        .take_if(|(first, _)| *first != id);
    if let Some((_, first)) = other {
        tracing::error!(
            name = J::NAME, types = ?[first, second],
            "two instances of a generic job have one name, so the handler of one runs the jobs of the other; \
             name each, as in `#[job(name = \"traced.{{T::NAME}}\")]`"
        );
    }
}
