//! Serializes payloads and outputs.

use std::cell::Cell;

use serde::{
    Serialize, Serializer,
    de::DeserializeOwned,
    ser::{self, Error as _},
};
use serde_json::value::{RawValue, to_raw_value};

use super::sets::SortedSets;

/// The most levels of lists and objects that serde_json reads.
const MAX_DEPTH: usize = 127;

/// Serializes a value as JSON, unless its receiver would read another value or none. The error then
/// names the field.
///
/// serde_json writes `null` for NaN and for `Some(None)`, and writes more levels than it reads.
pub(crate) fn to_json<T: Serialize>(value: &T) -> serde_json::Result<Box<RawValue>> {
    checked_json(value, |_| 0)
}

/// Like [`to_json`], for a value that is read as the same type. Such a type may write `null` for
/// `Some(None)`, no field for `None`, and read both back.
pub(crate) fn to_own_json<T: Serialize + DeserializeOwned>(
    value: &T,
) -> serde_json::Result<Box<RawValue>> {
    checked_json(value, |json| {
        // The check uses up one of these for each `Some(None)` that it finds in the copy.
        let left = Cell::new(usize::MAX);
        if let Ok(copy) = serde_json::from_str::<T>(json) {
            let _ = copy.serialize(Check::new(&left));
        }
        usize::MAX - left.get()
    })
}

/// `surviving` returns how many values like `Some(None)` the receiver finds in the JSON.
fn checked_json<T: Serialize>(
    value: &T,
    surviving: impl FnOnce(&str) -> usize,
) -> serde_json::Result<Box<RawValue>> {
    let json = to_raw_value(&SortedSets(value))?;
    let text = json.get();
    let brackets = text.bytes().filter(|byte| b"[{".contains(byte)).count();
    if brackets <= MAX_DEPTH && !text.contains("null") {
        return Ok(json);
    }

    let check = |allowed| value.serialize(Check::new(&Cell::new(allowed)));
    let found = match check(0) {
        Err(Found::At(Loss::Some, _)) => check(surviving(text)),
        found => found,
    };
    let Err(Found::At(loss, path)) = found else {
        return Ok(json);
    };

    let path = if path.is_empty() { "." } else { &path };
    Err(serde_json::Error::custom(match loss {
        Loss::Number(number) => format!("expected a finite number at `{path}`, got {number}"),
        Loss::Some => format!(
            "the `Some` at `{path}` would arrive as `None`, since its value is `null` in JSON: \
             use an enum for such cases"
        ),
        Loss::Depth => format!("expected at most {MAX_DEPTH} levels of lists and objects"),
    }))
}

/// A serializer that writes nothing, and fails at the first part that JSON would lose. It returns
/// whether the value is `null`.
#[derive(Clone, Copy)]
struct Check<'a> {
    /// How many more values like `Some(None)` may pass.
    allowed: &'a Cell<usize>,
    depth: usize,
    /// The position of the next element of a list.
    next: usize,
}

#[derive(Debug)]
enum Loss {
    Number(f64),
    Some,
    Depth,
}

#[derive(Debug, thiserror::Error)]
enum Found {
    #[error("{0:?} at `{1}` is lost")]
    At(Loss, String),
    #[error("the value can be serialized only once")]
    Other,
}

impl ser::Error for Found {
    fn custom<T>(_: T) -> Self {
        Self::Other
    }
}

type Checked<T = bool> = Result<T, Found>;
type Name = &'static str;

/// Implements methods that ignore their arguments.
macro_rules! accept {
    ($is_null:literal; $($method:ident($($argument:ty),*),)*) => {$(
        fn $method(self $(, _: $argument)*) -> Checked {
            Ok($is_null)
        }
    )*};
}

/// Implements methods that open this many lists or objects.
macro_rules! open {
    ($levels:literal; $($method:ident($($argument:ty),*),)*) => {$(
        fn $method(self $(, _: $argument)*) -> Checked<Self> {
            self.inside($levels)
        }
    )*};
}

impl<'a> Check<'a> {
    fn new(allowed: &'a Cell<usize>) -> Self {
        Self {
            allowed,
            depth: 0,
            next: 0,
        }
    }

    fn inside(self, levels: usize) -> Checked<Self> {
        let depth = self.depth + levels;
        if depth > MAX_DEPTH {
            return Err(Found::At(Loss::Depth, String::new()));
        }
        Ok(Self {
            depth,
            ..Self::new(self.allowed)
        })
    }

    /// Checks a part of a value. `step` returns its part of the path, and is only called after a
    /// failure. (`serde_path_to_error` loses the path inside a newtype variant.)
    fn part<T: Serialize + ?Sized>(self, value: &T, step: impl FnOnce() -> String) -> Checked<()> {
        match value.serialize(self) {
            Err(Found::At(loss, path)) => Err(Found::At(loss, step() + &path)),
            other => other.map(drop),
        }
    }
}

impl Serializer for Check<'_> {
    type Ok = bool;
    type Error = Found;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    fn serialize_f32(self, number: f32) -> Checked {
        self.serialize_f64(number.into())
    }

    fn serialize_f64(self, number: f64) -> Checked {
        if number.is_finite() {
            Ok(false)
        } else {
            Err(Found::At(Loss::Number(number), String::new()))
        }
    }

    accept! {
        false;
        serialize_bool(bool), serialize_char(char), serialize_i8(i8), serialize_i16(i16),
        serialize_i32(i32), serialize_i64(i64), serialize_i128(i128), serialize_u8(u8),
        serialize_u16(u16), serialize_u32(u32), serialize_u64(u64), serialize_u128(u128),
        serialize_str(&str), serialize_bytes(&[u8]), serialize_unit_variant(Name, u32, Name),
    }

    accept! { true; serialize_none(), serialize_unit(), serialize_unit_struct(Name), }

    open! {
        1;
        serialize_seq(Option<usize>), serialize_map(Option<usize>), serialize_tuple(usize),
        serialize_tuple_struct(Name, usize), serialize_struct(Name, usize),
    }

    open! {
        2;
        serialize_tuple_variant(Name, u32, Name, usize),
        serialize_struct_variant(Name, u32, Name, usize),
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Checked {
        let is_null = value.serialize(self)?;
        if is_null {
            let left = self.allowed.get().checked_sub(1);
            let left = left.ok_or(Found::At(Loss::Some, String::new()))?;
            self.allowed.set(left);
        }
        Ok(is_null)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: Name, value: &T) -> Checked {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: Name,
        _: u32,
        _: Name,
        value: &T,
    ) -> Checked {
        value.serialize(self.inside(1)?).map(|_| false)
    }
}

macro_rules! with_positions {
    ($($trait:ident::$method:ident,)*) => {$(
        impl ser::$trait for Check<'_> {
            type Ok = bool;
            type Error = Found;

            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Checked<()> {
                self.next += 1;
                self.part(value, || format!("[{}]", self.next - 1))
            }

            accept! { false; end(), }
        }
    )*};
}

with_positions! {
    SerializeSeq::serialize_element, SerializeTuple::serialize_element,
    SerializeTupleStruct::serialize_field, SerializeTupleVariant::serialize_field,
}

macro_rules! with_names {
    ($($trait:ident),*) => {$(
        impl ser::$trait for Check<'_> {
            type Ok = bool;
            type Error = Found;

            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: Name, value: &T) -> Checked<()> {
                self.part(value, || format!(".{name}"))
            }

            accept! { false; end(), }
        }
    )*};
}

with_names!(SerializeStruct, SerializeStructVariant);

impl ser::SerializeMap for Check<'_> {
    type Ok = bool;
    type Error = Found;

    // serde_json itself refuses keys that are not finite.
    fn serialize_key<T: Serialize + ?Sized>(&mut self, _: &T) -> Checked<()> {
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Checked<()> {
        self.part(value, || "[?]".into())
    }

    fn serialize_entry<K: Serialize + ?Sized, V: Serialize + ?Sized>(
        &mut self,
        key: &K,
        value: &V,
    ) -> Checked<()> {
        self.part(value, || {
            format!("[{}]", serde_json::to_string(key).unwrap_or_default())
        })
    }

    accept! { false; end(), }
}
