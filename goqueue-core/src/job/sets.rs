//! Gives equal sets the same JSON.
//!
//! A `HashSet` is written in an order that differs from set to set. Unique keys and batches
//! recognize a job by its JSON, in which a set cannot be told from a list. So sets are sorted while
//! they are serialized.

use std::{any::type_name, fmt::Display};

use serde::{
    Serialize, Serializer,
    ser::{self, Error as _},
};
use serde_json::value::to_raw_value;

/// A value whose hash sets are serialized in sorted order, at any depth.
pub(super) struct SortedSets<'a, T: ?Sized>(pub(super) &'a T);

impl<T: Serialize + ?Sized> Serialize for SortedSets<'_, T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(Sorting(serializer))
    }
}

/// Wraps a serializer, or its state inside a list, a map or a struct.
struct Sorting<S>(S);

type Name = &'static str;

/// Implements methods that pass their arguments on, and map the result with `$wrap`.
macro_rules! forward {
    ($wrap:expr; $($method:ident($($name:ident: $type:ty),*) -> $result:ident;)*) => {$(
        fn $method(self $(, $name: $type)*) -> Result<Self::$result, Self::Error> {
            self.0.$method($($name),*).map($wrap)
        }
    )*};
}

/// Implements methods whose last argument is a value that may contain sets.
macro_rules! forward_value {
    ($($method:ident($($name:ident: $type:ty),*);)*) => {$(
        fn $method<T: Serialize + ?Sized>(self, $($name: $type,)* value: &T) -> Result<S::Ok, S::Error> {
            self.0.$method($($name,)* &SortedSets(value))
        }
    )*};
}

impl<S: Serializer> Serializer for Sorting<S> {
    type Ok = S::Ok;
    type Error = S::Error;
    type SerializeSeq = Sorting<S::SerializeSeq>;
    type SerializeTuple = Sorting<S::SerializeTuple>;
    type SerializeTupleStruct = Sorting<S::SerializeTupleStruct>;
    type SerializeTupleVariant = Sorting<S::SerializeTupleVariant>;
    type SerializeMap = Sorting<S::SerializeMap>;
    type SerializeStruct = Sorting<S::SerializeStruct>;
    type SerializeStructVariant = Sorting<S::SerializeStructVariant>;

    /// All collections of the standard library call this with themselves.
    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, items: I) -> Result<S::Ok, S::Error> {
        let collection = type_name::<I>().split('<').next().unwrap_or_default();
        let items = items.into_iter().map(Item);
        if !collection.ends_with("::HashSet") {
            return self.0.collect_seq(items);
        }

        let items = items.map(|item| to_raw_value(&item));
        let mut items = Result::<Vec<_>, _>::from_iter(items).map_err(S::Error::custom)?;
        items.sort_unstable_by(|one, other| one.get().cmp(other.get()));
        self.0.collect_seq(items)
    }

    fn collect_str<T: Display + ?Sized>(self, value: &T) -> Result<S::Ok, S::Error> {
        self.0.collect_str(value)
    }

    forward! {
        std::convert::identity;
        serialize_bool(value: bool) -> Ok; serialize_char(value: char) -> Ok;
        serialize_i8(value: i8) -> Ok; serialize_u8(value: u8) -> Ok;
        serialize_i16(value: i16) -> Ok; serialize_u16(value: u16) -> Ok;
        serialize_i32(value: i32) -> Ok; serialize_u32(value: u32) -> Ok;
        serialize_i64(value: i64) -> Ok; serialize_u64(value: u64) -> Ok;
        serialize_i128(value: i128) -> Ok; serialize_u128(value: u128) -> Ok;
        serialize_f32(value: f32) -> Ok; serialize_f64(value: f64) -> Ok;
        serialize_str(value: &str) -> Ok; serialize_bytes(value: &[u8]) -> Ok;
        serialize_none() -> Ok; serialize_unit() -> Ok; serialize_unit_struct(name: Name) -> Ok;
        serialize_unit_variant(name: Name, index: u32, variant: Name) -> Ok;
    }

    forward! {
        Sorting;
        serialize_seq(length: Option<usize>) -> SerializeSeq;
        serialize_map(length: Option<usize>) -> SerializeMap;
        serialize_tuple(length: usize) -> SerializeTuple;
        serialize_tuple_struct(name: Name, length: usize) -> SerializeTupleStruct;
        serialize_struct(name: Name, length: usize) -> SerializeStruct;
        serialize_tuple_variant(name: Name, index: u32, variant: Name, length: usize) -> SerializeTupleVariant;
        serialize_struct_variant(name: Name, index: u32, variant: Name, length: usize) -> SerializeStructVariant;
    }

    forward_value! {
        serialize_some();
        serialize_newtype_struct(name: Name);
        serialize_newtype_variant(name: Name, index: u32, variant: Name);
    }
}

/// Like [`SortedSets`], for a value that an iterator has returned.
struct Item<T>(T);

impl<T: Serialize> Serialize for Item<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        SortedSets(&self.0).serialize(serializer)
    }
}

macro_rules! compound {
    ($($trait:ident { $($method:ident($($name:ident)?)),* })*) => {$(
        impl<S: ser::$trait> ser::$trait for Sorting<S> {
            type Ok = S::Ok;
            type Error = S::Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $($name: Name,)? value: &T) -> Result<(), S::Error> {
                self.0.$method($($name,)? &SortedSets(value))
            })*

            fn end(self) -> Result<S::Ok, S::Error> {
                self.0.end()
            }
        }
    )*};
}

compound! {
    SerializeSeq { serialize_element() }
    SerializeTuple { serialize_element() }
    SerializeTupleStruct { serialize_field() }
    SerializeTupleVariant { serialize_field() }
    SerializeMap { serialize_key(), serialize_value() }
    SerializeStruct { serialize_field(name) }
    SerializeStructVariant { serialize_field(name) }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, HashSet};

    use serde_json::{json, value::RawValue};

    use super::*;

    #[derive(Serialize)]
    enum Shape<T> {
        Named { sets: Vec<Option<T>> },
    }

    #[test]
    fn a_set_is_sorted_at_any_depth_and_all_else_stays() {
        let set = HashSet::<u8>::from_iter((1..=9).rev());
        let sets = vec![Some(BTreeMap::from([(7, set)])), None];
        let raw = RawValue::from_string("[2, 1]".into()).unwrap();
        let value = (
            Shape::Named { sets },
            vec![2, 1],
            u128::MAX,
            raw,
            json!({"a": [2, 1]}),
        );

        assert_eq!(
            serde_json::to_string(&SortedSets(&value)).unwrap(),
            r#"[{"Named":{"sets":[{"7":[1,2,3,4,5,6,7,8,9]},null]}},[2,1],340282366920938463463374607431768211455,[2, 1],{"a":[2,1]}]"#
        );
    }
}
