//! The table `[encryption]`.

use std::{fs, path::PathBuf};

use base64::{Engine, prelude::BASE64_STANDARD};
use goqueue_core::Config;

use super::*;

fn file(content: &str) -> String {
    let path = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(JobId::new().to_string());
    fs::write(&path, content).unwrap();
    path.display().to_string()
}

fn load(write: &str, keys: &str) -> goqueue_core::Result<Config> {
    Config::from_toml(&format!("[encryption]\n{write}\nkeys = {keys}"))
}

#[tokio::test(start_paused = true)]
async fn the_configured_keys_are_those_of_the_queue() {
    let [june, december] = [6, 12].map(|byte| file(&(BASE64_STANDARD.encode([byte; 32]) + "\r\n")));
    let keys = format!("{{ 2026-06 = '{june}', 2026-12 = '{december}' }}");
    let config = load("write = '2026-12'", &keys).unwrap();
    let app = App::succeeding();
    app.with(old()).enqueue(text("old")).await.unwrap();
    // Another configuration must not turn encryption off.
    let queue = app
        .plain
        .with_config(config.clone())
        .with_config(Config::default());
    queue.enqueue(text("new")).await.unwrap();
    assert_eq!(app.drain(&app.with(old())).await, ["old"]);
    let reading = app
        .plain
        .with_config(load("write = 'none'", &keys).unwrap());
    reading.enqueue(text("plain")).await.unwrap();
    assert_eq!(app.drain(&app.plain).await, ["plain"]);
    assert_eq!(app.drain(&reading).await, ["new"]);

    let settings = config
        .settings()
        .into_iter()
        .filter(|one| one.key.starts_with("encryption"));
    let settings = Vec::from_iter(settings.map(|one| format!("{} {}", one.key, one.value)));
    let expected = [
        "encryption.write 2026-12",
        "encryption.keys.2026-06 ***",
        "encryption.keys.2026-12 ***",
    ];
    assert_eq!(settings, expected);
    assert!(!format!("{config:?} {queue:?} {:?}", new()).contains("12, 12"));
}

#[test]
fn a_missing_or_malformed_key_is_an_error_that_does_not_print_it() {
    let key = BASE64_STANDARD.encode([12; 32]);
    let table = |value: &str| format!("{{ a = '{value}' }}");
    let (good, write) = (table(&file(&key)), "write = 'a'");
    for (write, keys, expected) in [
        (
            write,
            table(&file(&key[..32])),
            "`encryption.keys.a`: failed to read the file of the key: expected 32 bytes in base64, got 24 bytes",
        ),
        (write, table(&file(&format!("{key}!"))), "got other text"),
        (write, table(&file("")), "got 0 bytes"),
        (
            write,
            table(&key),
            "`encryption.keys.a`: failed to read the file of the key: ",
        ),
        (write, table("~/key"), "are not expanded"),
        (
            write,
            format!("'{key}'"),
            "`encryption.keys`: expected a table",
        ),
        (
            write,
            format!("{{ '{key}' = 'a' }}"),
            "`encryption.keys`: expected a key name",
        ),
        (write, "{}".into(), "expected at least one key"),
        (
            &format!("write = '{key}'"),
            good.clone(),
            "`encryption.write`: expected the name of a key (`a`), or `none`",
        ),
        (
            "",
            good.clone(),
            "`encryption.write`: expected the name of a key",
        ),
        (&format!("key = '{key}'"), good, "unknown field `key`"),
    ] {
        let error = load(write, &keys).unwrap_err().to_string();
        assert!(
            error.contains(expected) && !error.contains(&key[..8]),
            "{error}"
        );
    }
}
