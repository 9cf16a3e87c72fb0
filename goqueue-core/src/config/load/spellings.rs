//! Other spellings of valid settings.

use std::{path::Path, time::Duration};

use super::tests::{from_environment, message, variables};
use crate::config::{Config, duration_advice, parse_duration};

#[test]
fn a_variable_means_the_same_in_each_spelling() {
    for (key, clean, others) in [
        (
            "DRIVER",
            "sqlite://a.db",
            &["sqlite:a.db", "SQLite:a.db", "\u{feff}sqlite://a.db"][..],
        ),
        ("STATE__URL", "mysql://h/d", &["mariadb://h/d"]),
        ("WORKER__STRICT", "true", &["1", "yes", "ON", "True"]),
        ("WORKER__STRICT", "false", &["0", "No", "off"]),
        ("WORKER__CONCURRENCY", "1", &["01"]),
        ("WORKER__LEASE", "30s", &["30S", "30 Seconds"]),
        ("DEAD_LETTER__MODE", "discard", &["DISCARD"]),
    ] {
        let name = format!("GOQUEUE_{key}");
        let read = |value: &str| {
            from_environment(variables(&[(&name, value)]))
                .unwrap()
                .settings()
        };

        let wrapped = ["_\r", "_\n", " _ ", "\"_\"\r", "'_'"].map(|form| form.replace('_', clean));
        for other in wrapped
            .iter()
            .map(String::as_str)
            .chain(others.iter().copied())
        {
            assert_eq!(read(other), read(clean), "{other:?}");
        }
    }

    assert!(from_environment(variables(&[("GOQUEUE_WORKER__STRICT", "2")])).is_err());
    let config = from_environment(variables(&[("GOQUEUE_REDIS__PREFIX", "'a' \r")])).unwrap();
    assert_eq!(config.settings().pop().unwrap().value, "'a' ");
}

#[test]
fn the_variables_of_kubernetes_services_are_ignored() {
    for service in ["GOQUEUE", "GOQUEUE_REDIS", "GOQUEUE_MAIL_WORKER"] {
        for (name, value) in [
            ("SERVICE_HOST", "10.0.0.1"),
            ("SERVICE_PORT", "80"),
            ("SERVICE_PORT_HTTP_METRICS", "80"),
            ("PORT", "tcp://10.0.0.1:80"),
            ("PORT_80_TCP", "tcp://10.0.0.1:80"),
            ("PORT_53_UDP_ADDR", "10.0.0.1"),
        ] {
            let config = from_environment(variables(&[(&format!("{service}_{name}"), value)]));
            assert_eq!(config.unwrap().settings(), Config::default().settings());
        }
    }

    assert!(from_environment(variables(&[("GOQUEUE_REDIS_PORT", "6379")])).is_err());
    let queue = variables(&[("GOQUEUE_WORKER__QUEUES__SERVICE_HOST", "2")]);
    assert_eq!(from_environment(queue).unwrap().worker.queues.len(), 1);
}

#[test]
fn units_may_be_capitals_but_m_means_months() {
    for (text, seconds) in [
        ("30S", 30),
        ("1H", 3_600),
        ("1D", 86_400),
        ("1H 30m", 5_400),
        ("5 MIN", 300),
        ("2000MS", 2),
        ("2000 milliseconds", 2),
        ("1 Month", 2_630_016),
    ] {
        assert_eq!(parse_duration(text), Some(Duration::from_secs(seconds)));
        assert_eq!(duration_advice(text), None);
    }

    assert_eq!(parse_duration("5M"), None);
    assert!(message("worker.timeout = '5M'").contains("ambiguous; write `5m`"));
    assert!(message("worker.timeout = '1H30M'").contains("ambiguous; write `1h30m`"));
}

#[test]
fn a_file_is_read_or_the_cause_is_named() {
    let path = std::env::temp_dir().join(format!("goqueue-spelling-{}", std::process::id()));
    let read = |bytes: &[u8]| {
        std::fs::write(&path, bytes).unwrap();
        let config = Config::from_file(&path);
        std::fs::remove_file(&path).unwrap();
        config.map_err(|error| error.to_string())
    };

    assert!(
        read("\u{feff}[worker]\r\nstrict = true\r\n".as_bytes())
            .unwrap()
            .worker
            .strict
    );
    let utf16 = "\u{feff}worker.strict = true".encode_utf16();
    let utf16 = Vec::from_iter(utf16.flat_map(u16::to_le_bytes));
    assert!(read(&utf16).unwrap().worker.strict);
    assert!(read(&utf16[..5]).unwrap_err().contains("invalid UTF-16LE"));
    assert!(read(b"# \xe9").unwrap_err().contains("invalid UTF-8"));
    assert!(
        read(&vec![b' '; 5 << 20])
            .unwrap_err()
            .contains("at most 4 MiB")
    );

    let error = Config::from_file(Path::new("~/goqueue.toml")).unwrap_err();
    assert!(error.to_string().contains("only a shell expands `~`"));
}
