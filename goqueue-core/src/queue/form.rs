//! Recognizes a job that was added before, even if a deploy has changed its type since.
//!
//! A batch knows an added job by its *fingerprint*, a hash of its name, queue and payload. A deploy
//! may change all three between two attempts of the job that adds it. So the batch also notes the
//! [`Form`] of each type, and a later attempt computes the fingerprints for those forms too.
//!
//! That only saves work. What becomes of a part that is not recognized is in `batch/creation/parts.rs`.

use std::collections::BTreeMap;

use serde::{
    Deserialize, Deserializer, Serialize,
    de::{self, DeserializeOwned, Visitor},
    forward_to_deserialize_any,
};
use serde_json::value::RawValue;

use super::Enqueue;
use crate::{
    job::{aliases, with_sorted_keys},
    system::hash,
};

/// What a job type declares, as far as fingerprints depend on it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Form {
    pub(crate) name: String,
    queue: String,
    /// Empty unless the type is a struct with named fields.
    fields: Vec<String>,
}

impl Enqueue {
    pub(crate) fn form(&self) -> Form {
        let fields = (self.draft.fields)().iter();
        Form {
            name: self.draft.name.clone(),
            queue: self.draft.queue.into(),
            fields: fields.map(|field| (*field).into()).collect(),
        }
    }

    /// Returns the forms that this job may have had in an earlier build: those of its type among
    /// `noted`, and its own under each alias.
    pub(crate) fn former_forms<'a>(&self, noted: impl IntoIterator<Item = &'a Form>) -> Vec<Form> {
        let own = self.form();
        let aliases = aliases::others(&own.name);

        let is_same_type = |form: &&Form| form.name == own.name || aliases.contains(&&*form.name);
        let mut forms: Vec<Form> = noted.into_iter().filter(is_same_type).cloned().collect();
        forms.extend(aliases.iter().map(|alias| Form {
            name: (*alias).into(),
            ..own.clone()
        }));

        forms.retain(|form| *form != own);
        forms
    }

    /// Returns a hash of name, queue and payload. The order of the keys of maps does not matter.
    pub(crate) fn fingerprint(&self) -> u64 {
        self.fingerprint_of(&self.draft.name, self.draft.queue, &[])
    }

    /// Returns the fingerprint that a build with this form of the type would have computed. It
    /// leaves out the fields that were added since.
    pub(crate) fn fingerprint_in(&self, form: &Form) -> u64 {
        self.fingerprint_of(&form.name, &form.queue, &form.fields)
    }

    /// Hashes only these fields of the payload, or all if `fields` is empty.
    fn fingerprint_of(&self, name: &str, default_queue: &str, fields: &[String]) -> u64 {
        let mut payload = with_sorted_keys(self.payload().trim());
        if !fields.is_empty()
            && let Ok(mut object) = serde_json::from_str::<BTreeMap<String, &RawValue>>(&payload)
        {
            object.retain(|field, _| fields.contains(field));
            payload = serde_json::to_string(&object).unwrap_or_default();
        }

        let queue = self.over.queue.as_deref().unwrap_or(default_queue);
        let parts = [name, " ", queue, " ", &payload];
        hash(parts.into_iter().flat_map(str::bytes).map(u64::from))
    }
}

/// Returns the names of the fields of a struct, which its `Deserialize` passes to any deserializer.
pub(super) fn fields_of<T: DeserializeOwned>() -> &'static [&'static str] {
    let mut fields: &[&str] = &[];
    drop(T::deserialize(Probe(&mut fields)));
    fields
}

/// A deserializer that notes the fields which it is asked for, and fails.
struct Probe<'a>(&'a mut &'static [&'static str]);

impl<'de> Deserializer<'de> for Probe<'_> {
    type Error = de::value::Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Self::Error> {
        Err(de::Error::custom("no data"))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Self::Error> {
        *self.0 = fields;
        self.deserialize_any(visitor)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option
        unit unit_struct newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}
