//! Generated values arrive equal as payloads, steps, signals, messages and outputs, or are refused
//! by the call that takes them.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests too")]

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    time::Duration,
};

use goqueue::{prelude::*, testing::TestQueue};
use proptest::{
    collection::{btree_map, hash_map, hash_set, vec},
    num, option,
    prelude::*,
    strategy::ValueTree,
    test_runner::TestRunner,
};
use serde::{Deserialize, Deserializer, Serialize};
use tokio::sync::mpsc;

const HOUR: Duration = Duration::from_secs(3600);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Value {
    Nothing,
    Unit(()),
    Float(f64),
    Single(f32),
    Wide(i128, u128),
    Text(String, char),
    Time(Duration),
    Set(HashSet<i16>),
    #[allow(clippy::option_option, reason = "JSON loses it")]
    Patch(Option<Option<u8>>),
    Flag(Option<()>),
    Json(Option<serde_json::Value>),
    Maybe(Option<Box<Value>>),
    List(Vec<Value>),
    Map(HashMap<String, Value>),
    Numbered {
        by: BTreeMap<i64, Value>,
    },
}

impl Value {
    /// Returns whether JSON cannot hold it.
    fn is_lost(&self) -> bool {
        match self {
            Self::Float(number) => !number.is_finite(),
            Self::Single(number) => !number.is_finite(),
            Self::Patch(Some(None)) | Self::Flag(Some(())) => true,
            Self::Json(Some(json)) => json.is_null(),
            Self::Maybe(Some(inner)) => inner.is_lost(),
            Self::List(all) => all.iter().any(Self::is_lost),
            Self::Map(all) => all.values().any(Self::is_lost),
            Self::Numbered { by } => by.values().any(Self::is_lost),
            _ => false,
        }
    }
}

fn values(count: usize) -> Vec<Value> {
    let json = prop_oneof![Just("null"), Just("[null]"), Just("0.1")];
    let leaf = prop_oneof![
        Just(Value::Nothing),
        Just(Value::Unit(())),
        num::f64::ANY.prop_map(Value::Float),
        num::f32::ANY.prop_map(Value::Single),
        any::<(i128, u128)>().prop_map(|(one, other)| Value::Wide(one, other)),
        (vec(any::<char>(), 0..12), any::<char>())
            .prop_map(|(text, one)| Value::Text(String::from_iter(text), one)),
        any::<Duration>().prop_map(Value::Time),
        hash_set(any::<i16>(), 0..9).prop_map(Value::Set),
        any::<Option<Option<u8>>>().prop_map(Value::Patch),
        any::<Option<()>>().prop_map(Value::Flag),
        option::of(json.prop_map(|text| text.parse().unwrap())).prop_map(Value::Json),
    ];
    let value = leaf.prop_recursive(4, 24, 4, |inner| {
        prop_oneof![
            option::of(inner.clone().prop_map(Box::new)).prop_map(Value::Maybe),
            vec(inner.clone(), 0..4).prop_map(Value::List),
            hash_map(any::<String>(), inner.clone(), 0..4).prop_map(Value::Map),
            btree_map(any::<i64>(), inner, 0..4).prop_map(|by| Value::Numbered { by }),
        ]
    });

    let mut runner = TestRunner::deterministic();
    Vec::from_iter((0..count).map(|_| value.new_tree(&mut runner).unwrap().current()))
}

#[derive(Serialize, Deserialize, Job)]
#[job(name = "values.carry", unique, register = false)]
struct Carry(Value);

#[derive(Serialize, Deserialize, Job)]
#[job(name = "values.pass", tracked = "1h", register = false)]
struct Pass;

/// Returns what arrives as a payload, a signal, a message, the value of a step and an output.
async fn arrivals(value: &Value) -> [Option<Value>; 5] {
    let test = TestQueue::new();
    let queue = test.queue();
    let _ = queue.enqueue(Carry(value.clone())).await;
    let is_signalled = queue.signal("s", value).await.is_ok();
    let is_sent = queue.send("m", value).await.is_ok();
    let id = queue.enqueue(Pass).await.unwrap().id();

    let (sender, mut arrived) = mpsc::unbounded_channel();
    let (own, to_test) = (value.clone(), sender.clone());
    let pass = async move |_: Pass, cx: JobContext| {
        if is_signalled {
            to_test.send((1, cx.wait_for("s", HOUR).await?.unwrap()))?;
        }
        if is_sent {
            to_test.send((2, cx.receive("m", HOUR).await?.unwrap()))?;
        }
        if let Ok(value) = cx.step("v", async || Ok::<_, JobError>(own.clone())).await {
            to_test.send((3, value))?;
        }
        cx.output(&own)
    };
    let worker = test.worker().only_registered().handle(pass);
    let worker = worker.handle(async move |Carry(value), _| sender.send((0, value)));
    test.drain_with(worker).await.unwrap();

    let mut all = [const { None }; 5];
    while let Ok((way, value)) = arrived.try_recv() {
        all[way] = Some(value);
    }
    all[4] = queue.job("default", id).result(HOUR).await.ok();

    // Nothing may fail on the side of a reader.
    let errors = test.errors();
    assert!(
        errors
            .iter()
            .all(|error| error.contains("failed to serialize")),
        "{errors:?}"
    );
    all
}

#[tokio::test(start_paused = true)]
async fn a_value_arrives_equal_or_is_refused() {
    let all = values(300);
    let lost = all.iter().filter(|value| value.is_lost()).count();
    assert!(0 < lost && lost < all.len());

    for value in all {
        let expected = Some(&value).filter(|value| !value.is_lost());
        let arrived = arrivals(&value).await;
        assert_eq!(arrived.each_ref().map(Option::as_ref), [expected; 5]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_value_is_refused_from_the_depth_that_cannot_be_read() {
    // Each `Maybe` is one object.
    let nested =
        |depth| (0..depth).fold(Value::Nothing, |inner, _| Value::Maybe(Some(inner.into())));

    let deepest = nested(127);
    assert!(
        arrivals(&deepest)
            .await
            .iter()
            .all(|one| one.as_ref() == Some(&deepest))
    );
    assert_eq!(arrivals(&nested(128)).await, [const { None }; 5]);
}

#[test]
fn equal_values_have_equal_unique_keys_and_others_do_not() {
    // Each run makes new sets and maps, which have other orders.
    let [first, second] = [values(300), values(300)];
    let key = |value: &Value| Carry(value.clone()).options().unique_key.unwrap();

    let mut seen = HashMap::new();
    for (one, other) in first.iter().zip(&second).filter(|(one, _)| !one.is_lost()) {
        assert_eq!(key(one), key(other), "{one:?}");
        assert_eq!(*seen.entry(key(one)).or_insert(one), one);
    }
}

#[test]
fn the_keys_of_stored_jobs_stay() {
    let map = [("b", Value::Float(0.1)), ("a", Value::Set([7].into()))];
    let map = Value::Map(map.map(|(key, value)| (key.into(), value)).into());
    let list = Value::List(vec![map, Value::Wide(-1, u128::MAX), Value::Patch(None)]);

    // The SHA-256 of the JSON with sorted keys, which stored jobs have as their key.
    assert_eq!(
        Carry(list).options().unique_key.unwrap(),
        "values.carry#~rdCz8_bJrNnKvPY9Z65eNvnnMvD4t68yiCpM1tD97S0"
    );
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, Job)]
#[job(name = "values.edit", register = false)]
#[allow(clippy::option_option, reason = "it clears a field")]
struct Edit {
    #[serde(
        default,
        deserialize_with = "some",
        skip_serializing_if = "Option::is_none"
    )]
    phone: Option<Option<u32>>,
    fax: Option<Option<u32>>,
}

fn some<'de, T: Deserialize<'de>, D: Deserializer<'de>>(field: D) -> Result<Option<T>, D::Error> {
    T::deserialize(field).map(Some)
}

#[tokio::test]
async fn a_type_that_keeps_some_none_is_not_refused() {
    let test = TestQueue::new();
    let clear = |fax| Edit {
        phone: Some(None),
        fax,
    };

    test.queue().enqueue(clear(None)).await.unwrap();
    let error = test.queue().enqueue(clear(Some(None))).await.unwrap_err();
    let error = JobError::from(error).to_string();
    assert!(error.contains("the `Some` at `.fax`"), "{error}");
    assert_eq!(test.enqueued::<Edit>(), [clear(None)]);
}
