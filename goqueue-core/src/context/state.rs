//! The values that a worker shares with its handlers, looked up by type.

use std::{
    any::{Any, TypeId, type_name},
    collections::HashMap,
    fmt,
    sync::Arc,
};

/// Shared values by type.
#[derive(Clone, Default)]
pub(crate) struct StateMap(HashMap<TypeId, Value>);

#[derive(Clone)]
struct Value {
    value: Arc<dyn Any + Send + Sync>,
    /// The name of the type, for errors. `None` for values of the runtime.
    of: Option<&'static str>,
}

impl StateMap {
    pub(crate) fn insert<T: Send + Sync + 'static>(&mut self, value: T) {
        let value = Value {
            value: Arc::new(value),
            of: Some(type_name::<T>()),
        };
        self.0.insert(TypeId::of::<T>(), value);
    }

    /// Adds a value of the runtime, which errors do not list.
    pub(crate) fn insert_unlisted<T: Send + Sync + 'static>(&mut self, value: T) {
        let value = Arc::new(value);
        self.0.insert(TypeId::of::<T>(), Value { value, of: None });
    }

    pub(crate) fn remove<T: Clone + Send + Sync + 'static>(&mut self) -> Option<T> {
        let known = self.0.remove(&TypeId::of::<T>())?;
        known.value.downcast().ok().map(Arc::unwrap_or_clone)
    }

    pub(crate) fn get<T: Send + Sync + 'static>(&self) -> Result<&T, MissingState> {
        self.0
            .get(&TypeId::of::<T>())
            .and_then(|known| known.value.downcast_ref())
            .ok_or_else(|| self.missing(type_name::<T>()))
    }

    fn missing(&self, wanted: &'static str) -> MissingState {
        let mut given: Vec<_> = self.0.values().filter_map(|known| known.of).collect();
        given.sort_unstable();
        MissingState { wanted, given }
    }
}

impl fmt::Debug for StateMap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "StateMap({} values)", self.0.len())
    }
}

/// The worker has no state of the requested type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingState {
    wanted: &'static str,
    given: Vec<&'static str>,
}

impl fmt::Display for MissingState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { wanted, given } = self;
        write!(f, "the worker has no state of type `{wanted}`")?;
        if given.is_empty() {
            return f.write_str(": add it with `Worker::builder(..).state(..)`");
        }

        let given = given.join("`, `");
        write!(
            f,
            ", only of `{given}`: request the exact type passed to `Worker::builder(..).state(..)`"
        )
    }
}

impl std::error::Error for MissingState {
    /// `anyhow` and `eyre` hide the type of their error, but not that of its source.
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(&NoState)
    }
}

#[derive(Debug, thiserror::Error)]
#[error("the worker has no state")]
struct NoState;

impl MissingState {
    pub(crate) fn is_cause(error: &(dyn std::error::Error + 'static)) -> bool {
        error.is::<NoState>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_state_is_named_beside_those_there_are() {
        let mut state = StateMap::default();
        assert_eq!(
            state.get::<u8>().unwrap_err().to_string(),
            "the worker has no state of type `u8`: add it with `Worker::builder(..).state(..)`"
        );

        state.insert(Arc::new(1_u8));
        assert_eq!(**state.get::<Arc<u8>>().unwrap(), 1);
        assert_eq!(
            state.get::<u8>().unwrap_err().to_string(),
            "the worker has no state of type `u8`, only of `alloc::sync::Arc<u8>`: request the \
             exact type passed to `Worker::builder(..).state(..)`"
        );
    }
}
