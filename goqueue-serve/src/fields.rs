//! Fields of JSON bodies, as programs in other languages write them.

use std::{fmt, marker::PhantomData};

use serde::{
    Deserialize, Deserializer,
    de::{Error, SeqAccess, Visitor},
};

/// A whole number, which may be written as `3.0`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Whole<T>(T);

impl<T> Whole<T> {
    pub(crate) fn get(self) -> T {
        self.0
    }
}

impl<'de, T: TryFrom<u64>> Deserialize<'de> for Whole<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let given = f64::deserialize(from)?;
        let whole = (given >= 0.0 && given.fract() == 0.0).then_some(given as u64);
        match whole.map(T::try_from) {
            Some(Ok(number)) => Ok(Self(number)),
            Some(Err(_)) => Err(D::Error::custom(format!("{given} is too large"))),
            None => Err(D::Error::custom(format!(
                "expected a whole number from 0 on, got {given}"
            ))),
        }
    }
}

/// A list that is refused as soon as it has more than `N` items.
#[derive(Debug)]
pub(crate) struct AtMost<T, const N: usize>(pub(crate) Vec<T>);

impl<'de, T: Deserialize<'de>, const N: usize> Deserialize<'de> for AtMost<T, N> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_seq(Items::<T, N>(PhantomData)).map(Self)
    }
}

struct Items<T, const N: usize>(PhantomData<T>);

impl<'de, T: Deserialize<'de>, const N: usize> Visitor<'de> for Items<T, N> {
    type Value = Vec<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Vec<T>, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = list.next_element()? {
            if items.len() == N {
                return Err(A::Error::custom(format!("expected at most {N} items")));
            }
            items.push(item);
        }
        Ok(items)
    }
}

/// Returns the items of a list that may be missing or null.
pub(crate) fn items<T, const N: usize>(list: Option<AtMost<T, N>>) -> std::vec::IntoIter<T> {
    list.map_or(Vec::new(), |list| list.0).into_iter()
}
