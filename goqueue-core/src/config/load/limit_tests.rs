//! Limits in files and variables.

use super::tests::{from_environment, message, variables};
use crate::{
    config::{Config, limit::Limit},
    job::rate::Rate,
};

#[test]
fn a_limit_is_the_same_in_a_file_and_in_variables() {
    let limit = Limit::new(["cards", "refunds"])
        .concurrency(10)
        .rate("90/10s".parse().unwrap());

    let file = Config::from_toml(
        "limits.stripe = { queues = ['cards', 'refunds'], concurrency = 10, rate = '90/10s' }",
    );
    let set = variables(&[
        ("GOQUEUE_LIMITS__STRIPE__QUEUES", "cards, refunds"),
        ("GOQUEUE_LIMITS__STRIPE__CONCURRENCY", "10"),
        ("GOQUEUE_LIMITS__STRIPE__RATE", "\"90 / 10S\"\r"),
    ]);

    for config in [file.unwrap(), from_environment(set).unwrap()] {
        assert_eq!(config.limits["stripe"], limit);
        assert_eq!(config.settings().pop().unwrap().value, "90/10s");
    }
}

#[test]
fn a_rate_survives_being_stored() {
    for (text, millis) in [
        ("5/s", 1_000),
        ("5/minute", 60_000),
        ("5/1500ms", 1_500),
        ("5/366d", 31_622_400_000),
    ] {
        let rate: Rate = text.parse().unwrap();
        assert_eq!((rate.count(), rate.window().as_millis()), (5, millis));
        assert_eq!(rate.to_string().parse::<Rate>().unwrap(), rate);
    }
}

#[test]
fn a_bad_limit_is_named() {
    for (table, expected) in [
        ("3", "a`: invalid type: integer `3`, expected a table with"),
        ("{ Q }", "a`: expected `concurrency`, `rate` or both"),
        ("{ rate = '1/s' }", "a.queues`: expected at least one"),
        ("{ queues = 1 }", "a.queues`: expected a list"),
        ("{ queues = ['x y'] }", "a.queues`: invalid queue name"),
        ("{ queues = 'q,q' }", "a.queues`: expected each queue once"),
        ("{ Q, burst = 1 }", "a.burst`: unknown field"),
        (
            "{ Q, concurrency = 0 }",
            "a.concurrency`: expected at least 1",
        ),
        ("{ Q, rate = 5 }", "a.rate`: invalid type"),
        ("{ Q, rate = '0/s' }", "a.rate`: invalid rate `0/s`"),
        ("{ Q, rate = '1/0s' }", "a.rate`: invalid rate"),
        ("{ Q, rate = '1/10' }", "a.rate`: invalid rate"),
        ("{ Q, rate = '1/sprint' }", "a.rate`: invalid rate"),
        (
            "{ Q, rate = '1/M' }",
            "a.rate`: invalid rate `1/M`: expected `m`",
        ),
        (
            "{ Q, concurrency = 3 }",
            "a.concurrency`: 3 contradicts limit `b`",
        ),
        (
            "{ Q, rate = '3/60s' }",
            "a.rate`: 3/1m contradicts limit `b`",
        ),
    ] {
        let toml = format!("[limits]\na = {table}\nb = {{ Q, concurrency = 2, rate = '2/m' }}");
        let text = message(&toml.replace('Q', "queues = ['q']"));
        assert!(
            text.starts_with(&format!("config key `limits.{expected}")),
            "{text}"
        );
    }
}
