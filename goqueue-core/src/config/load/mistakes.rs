//! Common mistakes in configurations.

use serde::Deserialize;

use super::tests::{from_environment, message, variables};

/// A password or a prefix may look like a number or a boolean.
#[test]
fn a_variable_is_read_as_what_its_setting_takes() {
    #[derive(Debug, Default, PartialEq, Deserialize)]
    struct Table {
        prefix: String,
        name: String,
        size: u8,
        share: f64,
        open: bool,
    }

    let set = variables(&[
        ("GOQUEUE_REDIS__PREFIX", "007"),
        ("GOQUEUE_REDIS__NAME", "true"),
        ("GOQUEUE_REDIS__SIZE", "7"),
        ("GOQUEUE_REDIS__SHARE", "0.5"),
        ("GOQUEUE_REDIS__OPEN", "TRUE"),
        ("GOQUEUE_RETRY__MULTIPLIER", "3"),
    ]);
    let table = from_environment(set)
        .unwrap()
        .driver_table::<Table>("redis");

    let expected = Table {
        prefix: "007".into(),
        name: "true".into(),
        size: 7,
        share: 0.5,
        open: true,
    };
    assert_eq!(table.unwrap(), expected);
}

#[test]
fn a_variable_for_a_table_is_refused_whatever_is_beside_it() {
    for _ in 0..20 {
        let set = variables(&[
            ("GOQUEUE_WORKER__QUEUES", "mail"),
            ("GOQUEUE_WORKER__QUEUES__MAIL", "3"),
        ]);
        let text = from_environment(set).unwrap_err().to_string();
        let expected = "config key `worker.queues` (GOQUEUE_WORKER__QUEUES): expected either";
        assert!(text.starts_with(expected), "{text}");
    }

    let deep = format!("GOQUEUE_{}B", "A__".repeat(20_000));
    let text = from_environment(variables(&[(&deep, "1")])).unwrap_err();
    assert!(
        text.to_string()
            .contains("expected at most 16 `__` separators")
    );

    let text = from_environment(variables(&[("GOQUEUE_CONFIG", "")])).unwrap_err();
    assert!(
        text.to_string()
            .starts_with("config GOQUEUE_CONFIG: expected a file path")
    );
}

/// A URL may end up in the wrong variable, such as `GOQUEUE_REDIS` instead of `GOQUEUE_DRIVER`.
#[test]
fn a_url_keeps_its_login_wherever_it_is_given() {
    const URL: &str = "redis://:hunter2@host/0?password=hunter2";

    for variable in [
        "GOQUEUE_REDIS",
        "GOQUEUE_WORKER",
        "GOQUEUE_WORKER__LEASE",
        "GOQUEUE_WORKER__STRICT",
        "GOQUEUE_WORKER__QUEUES",
        "GOQUEUE_DEAD_LETTER__MODE",
        "GOQUEUE_URL",
        "GOQUEUE_CONFIG",
    ] {
        let error = from_environment(variables(&[(variable, URL)])).unwrap_err();
        let text = format!("{error} {error:?}");
        assert!(!text.contains("hunter2"), "{variable}: {text}");
    }

    for toml in [
        format!("worker.queues = {{ \"{URL}\" = 1 }}"),
        format!("\"{URL}\" = 1"),
        "redis = [\"u:hunter2@host\"]".into(),
    ] {
        let text = message(&toml);
        assert!(!text.contains("hunter2"), "{toml}: {text}");
    }

    let text = from_environment(variables(&[("GOQUEUE_REDIS", URL)]));
    assert_eq!(
        text.unwrap_err().to_string(),
        "config key `redis` (GOQUEUE_REDIS): expected a table, such as `{ name = 1 }`, got a URL; \
         set the backend's URL in `driver` (variable `GOQUEUE_DRIVER`)"
    );

    // Also in the table of a driver, which the driver deserializes later.
    #[derive(Debug, Default, Deserialize)]
    struct Table {
        _size: u8,
    }

    let config = from_environment(variables(&[("GOQUEUE_REDIS___SIZE", URL)])).unwrap();
    let error = config.driver_table::<Table>("redis").unwrap_err();
    let shown = format!("{error} {:?} {config:?}", config.settings());
    assert!(!shown.contains("hunter2"), "{shown}");
}
