//! A payload arrives exactly, or is refused when it is enqueued.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{collections::BTreeMap, time::Duration};

use goqueue_core::{Handler, Job, JobContext, JobResult};
use proptest::{
    collection::{btree_map, vec},
    prelude::*,
    strategy::ValueTree,
    test_runner::TestRunner,
};
use serde::{Deserialize, Serialize};

use crate::rig::Rig;

/// A job that returns itself as its output.
#[derive(Clone, Debug, Serialize, Deserialize)]
enum Echo {
    Double(Option<f64>),
    Single(f32),
    Whole(i128, u64),
    Text(String),
    List { items: Vec<Echo> },
    Map(BTreeMap<String, Echo>),
    ReturnNan,
}

impl Job for Echo {
    const NAME: &'static str = "echo";
}

impl Handler for Echo {
    async fn handle(self, cx: JobContext) -> JobResult {
        match self {
            Self::ReturnNan => cx.output(&[f64::NAN]),
            echo => cx.output(&echo),
        }
    }
}

fn echoes() -> impl Strategy<Value = Echo> {
    let text = || vec(any::<char>(), 0..8).prop_map(String::from_iter);
    let leaf = prop_oneof![
        any::<Option<f64>>().prop_map(Echo::Double),
        any::<f32>().prop_map(Echo::Single),
        any::<(i128, u64)>().prop_map(|(a, b)| Echo::Whole(a, b)),
        text().prop_map(Echo::Text),
    ];
    leaf.prop_recursive(3, 40, 8, move |inner| {
        prop_oneof![
            vec(inner.clone(), 0..8).prop_map(|items| Echo::List { items }),
            btree_map(text(), inner, 0..8).prop_map(Echo::Map),
        ]
    })
}

async fn round_trip(rig: &Rig, echo: Echo) -> goqueue_core::Result<Echo> {
    let minute = Duration::from_secs(60);
    let id = rig.queue.enqueue(echo).tracked(minute).await?.id();
    rig.queue.job("default", id).result(minute).await
}

#[tokio::test(start_paused = true)]
async fn payloads_and_outputs_arrive_exactly() {
    let rig = Rig::new();
    rig.start(|w| w.register::<Echo>());
    let (echoes, mut runner) = (echoes(), TestRunner::deterministic());
    let random = (0..300).map(|_| echoes.new_tree(&mut runner).unwrap().current());
    let prices = (0..1_000).map(|n| f64::from(n) * 1.19);
    let numbers = prices.chain([-0.0, 5e-324, f64::MAX, f64::MIN_POSITIVE]);
    let items = numbers.map(|number| Echo::Double(Some(number))).collect();
    for echo in random.chain([Echo::List { items }]) {
        // The text differs for all floats that differ, also for 0 and -0.
        let sent = format!("{echo:?}");
        assert_eq!(format!("{:?}", round_trip(&rig, echo).await.unwrap()), sent);
    }
}

#[tokio::test(start_paused = true)]
async fn a_number_that_is_not_finite_is_an_error_that_names_its_field() {
    let rig = Rig::new();
    rig.start(|w| w.register::<Echo>());
    let items = vec![Echo::Double(None), Echo::Single(f32::NAN)];
    let map = [("low".into(), Echo::Single(f32::NEG_INFINITY))].into();
    for (echo, expected) in [
        (Echo::Double(Some(f64::INFINITY)), "`.`, got inf"),
        (Echo::List { items }, "`.items[1]`, got NaN"),
        (Echo::Map(map), "`[\"low\"]`, got -inf"),
    ] {
        assert!(rig.queue.enqueue_all([echo.clone()]).await.is_err());
        let error = rig.queue.enqueue(echo).await.unwrap_err();
        assert!(error.to_string().ends_with(expected), "{error}");
    }
    let error = round_trip(&rig, Echo::ReturnNan).await.unwrap_err();
    assert!(error.to_string().ends_with("`[0]`, got NaN"), "{error}");
}

#[derive(Serialize, Deserialize)]
struct Nested(Vec<Nested>);

impl Job for Nested {
    const NAME: &'static str = "nested";
}

impl Handler for Nested {
    async fn handle(self, cx: JobContext) -> JobResult {
        cx.output(&true)
    }
}

#[tokio::test(start_paused = true)]
async fn a_payload_may_have_a_byte_order_mark_and_127_levels() {
    let (rig, minute) = (Rig::new(), Duration::from_secs(60));
    rig.start(|w| w.register::<Nested>().unknown_job_timeout(Duration::ZERO));
    let payloads = [127, 128].map(|n| format!("\u{feff}{}{}", "[".repeat(n), "]".repeat(n)));
    let jobs = rig
        .queue
        .enqueue_all_raw("nested", payloads)
        .tracked(minute)
        .await
        .unwrap();
    let result = async |at: usize| {
        rig.queue
            .job("default", jobs[at].id())
            .result::<bool>(minute)
            .await
    };
    assert!(result(0).await.unwrap());
    let error = result(1).await.unwrap_err().to_string();
    assert!(error.contains("recursion limit exceeded"), "{error}");
}
