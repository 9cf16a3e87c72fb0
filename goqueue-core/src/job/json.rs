//! Serializes payloads and outputs.

use serde::{
    Serialize, Serializer,
    ser::{self, Error as _},
};
use serde_json::value::{RawValue, to_raw_value};

/// Serializes a value as JSON. NaN and infinity are an error that names the field; serde_json alone writes `null`.
pub(crate) fn to_json<T: Serialize>(value: &T) -> serde_json::Result<Box<RawValue>> {
    let json = to_raw_value(value)?;
    // The path is only tracked after a failure, since that allocates.
    if json.get().contains("null")
        && let Err(Found::Number(number)) = value.serialize(Finite)
        && let Err(error) = serde_path_to_error::serialize(value, Finite)
    {
        let path = error.path();
        let problem = format!("expected a finite number at `{path}`, got {number}");
        return Err(serde_json::Error::custom(problem));
    }
    Ok(json)
}

/// A serializer that writes nothing, and fails at the first number that is not finite.
struct Finite;

#[derive(Debug, thiserror::Error)]
enum Found {
    #[error("{0} is not finite")]
    Number(f64),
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

/// Implements methods that check their last argument.
macro_rules! descend {
    ($receiver:ty; $($method:ident($($argument:ty),*)),*) => {$(
        fn $method<T: Serialize + ?Sized>(self: $receiver, $(_: $argument,)* value: &T) -> Checked {
            value.serialize(Finite)
        }
    )*};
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
            Err(Found::Number(number))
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
        Self = Self;
        serialize_seq(Option<usize>), serialize_map(Option<usize>), serialize_tuple(usize),
        serialize_tuple_struct(Name, usize), serialize_tuple_variant(Name, u32, Name, usize),
        serialize_struct(Name, usize), serialize_struct_variant(Name, u32, Name, usize),
    }

    descend! {
        Self;
        serialize_some(), serialize_newtype_struct(Name), serialize_newtype_variant(Name, u32, Name)
    }
}

macro_rules! compound {
    ($($trait:ident { $($methods:tt)* })*) => {$(
        impl ser::$trait for Finite {
            type Ok = ();
            type Error = Found;

            descend! { &mut Self; $($methods)* }
            accept! { () = (); end(), }
        }
    )*};
}

compound! {
    SerializeSeq { serialize_element() }
    SerializeTuple { serialize_element() }
    SerializeTupleStruct { serialize_field() }
    SerializeTupleVariant { serialize_field() }
    SerializeMap { serialize_key(), serialize_value() }
    SerializeStruct { serialize_field(Name) }
    SerializeStructVariant { serialize_field(Name) }
}
