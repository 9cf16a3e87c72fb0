//! Serializes payloads and outputs.

use serde::{
    Serialize, Serializer,
    ser::{self, Error as _},
};
use serde_json::value::{RawValue, to_raw_value};

use super::sets::SortedSets;

/// Serializes a value as JSON. NaN and infinity are an error that names the field; serde_json alone
/// writes `null`.
pub(crate) fn to_json<T: Serialize>(value: &T) -> serde_json::Result<Box<RawValue>> {
    let json = to_raw_value(&SortedSets(value))?;

    if json.get().contains("null")
        && let Err(Found::Number(number, path)) = value.serialize(Finite(0))
    {
        let path = if path.is_empty() { "." } else { &path };
        let problem = format!("expected a finite number at `{path}`, got {number}");
        return Err(serde_json::Error::custom(problem));
    }

    Ok(json)
}

/// A serializer that writes nothing, and fails at the first number that is not finite. Counts the
/// elements of a list.
struct Finite(usize);

#[derive(Debug, thiserror::Error)]
enum Found {
    #[error("{0} at `{1}` is not finite")]
    Number(f64, String),
    #[error("the value can be serialized only once")]
    Other,
}

impl ser::Error for Found {
    fn custom<T>(_: T) -> Self {
        Self::Other
    }
}

type Checked<T = ()> = Result<T, Found>;
type Name = &'static str;

/// Implements methods that ignore their arguments.
macro_rules! accept {
    ($type:ty = $value:expr; $($method:ident($($argument:ty),*),)*) => {$(
        fn $method(self $(, _: $argument)*) -> Checked<$type> {
            Ok($value)
        }
    )*};
}

/// Checks a part of a value. `step` returns its part of the path, and is only called after a
/// failure. (`serde_path_to_error` loses the path inside a newtype variant.)
fn check<T: Serialize + ?Sized>(value: &T, step: impl FnOnce() -> String) -> Checked {
    value.serialize(Finite(0)).map_err(|found| match found {
        Found::Number(number, path) => Found::Number(number, step() + &path),
        Found::Other => Found::Other,
    })
}

impl Serializer for Finite {
    type Ok = ();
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
            Ok(())
        } else {
            Err(Found::Number(number, String::new()))
        }
    }

    accept! {
        () = ();
        serialize_bool(bool), serialize_char(char), serialize_i8(i8), serialize_i16(i16),
        serialize_i32(i32), serialize_i64(i64), serialize_i128(i128), serialize_u8(u8),
        serialize_u16(u16), serialize_u32(u32), serialize_u64(u64), serialize_u128(u128),
        serialize_str(&str), serialize_bytes(&[u8]), serialize_none(), serialize_unit(),
        serialize_unit_struct(Name), serialize_unit_variant(Name, u32, Name),
    }

    accept! {
        Self = Self(0);
        serialize_seq(Option<usize>), serialize_map(Option<usize>), serialize_tuple(usize),
        serialize_tuple_struct(Name, usize), serialize_tuple_variant(Name, u32, Name, usize),
        serialize_struct(Name, usize), serialize_struct_variant(Name, u32, Name, usize),
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Checked {
        value.serialize(self)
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
        value.serialize(self)
    }
}

macro_rules! with_positions {
    ($($trait:ident::$method:ident,)*) => {$(
        impl ser::$trait for Finite {
            type Ok = ();
            type Error = Found;

            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Checked {
                self.0 += 1;
                check(value, || format!("[{}]", self.0 - 1))
            }

            accept! { () = (); end(), }
        }
    )*};
}

with_positions! {
    SerializeSeq::serialize_element, SerializeTuple::serialize_element,
    SerializeTupleStruct::serialize_field, SerializeTupleVariant::serialize_field,
}

macro_rules! with_names {
    ($($trait:ident),*) => {$(
        impl ser::$trait for Finite {
            type Ok = ();
            type Error = Found;

            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: Name, value: &T) -> Checked {
                check(value, || format!(".{name}"))
            }

            accept! { () = (); end(), }
        }
    )*};
}

with_names!(SerializeStruct, SerializeStructVariant);

impl ser::SerializeMap for Finite {
    type Ok = ();
    type Error = Found;

    // serde_json itself refuses keys that are not finite.
    fn serialize_key<T: Serialize + ?Sized>(&mut self, _: &T) -> Checked {
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Checked {
        check(value, || "[?]".into())
    }

    fn serialize_entry<K: Serialize + ?Sized, V: Serialize + ?Sized>(
        &mut self,
        key: &K,
        value: &V,
    ) -> Checked {
        check(value, || {
            format!("[{}]", serde_json::to_string(key).unwrap_or_default())
        })
    }

    accept! { () = (); end(), }
}
