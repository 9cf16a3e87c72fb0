//! `connect_url`, and `with_pool` with the default configuration, name the settings that they do
//! not read.

use std::{env, fs, process::Command};

use goqueue::{log::Log, prelude::*};
use goqueue_compat::{Backend, scenario::Result};

use super::{columns::Place, on_postgres_pool, with_warnings};

const TEST: &str = "constructors::urls::one_warning_names_the_unread_settings";
/// Set for the child process, to what it connects.
const CHILD: &str = "GOQUEUE_TEST_CONNECTS";

async fn connect_twice(type_name: &str) -> Result {
    for _ in 0..2 {
        let config = match type_name {
            "Log" => Log::connect_url("memory://own").await?.config().clone(),
            "pool" => {
                let place = Place::new(Some(Backend::Postgres)).await?;
                let mut config = Config::default();
                config.driver = place.config("retry")?.driver;
                on_postgres_pool(&config).await?.config().clone()
            }
            _ => Queue::connect_url("memory://own").await?.config().clone(),
        };
        assert_eq!(config.worker, Config::default().worker);
    }
    Ok(())
}

/// Returns the warnings of a process with this `goqueue.toml` and these variables.
fn warnings(type_name: &str, file: &str, variables: &[(&str, &str)]) -> Result<Vec<String>> {
    let dir = env::temp_dir().join(JobId::new().to_string());
    fs::create_dir(&dir)?;
    fs::write(dir.join("goqueue.toml"), file)?;
    let mut child = Command::new(env::current_exe()?);
    child.args([TEST, "--exact", "--nocapture", "--include-ignored"]);
    child.env(CHILD, type_name).envs(variables.iter().copied());
    let output = child.current_dir(&dir).output()?;
    fs::remove_dir_all(dir)?;
    let text = String::from_utf8(output.stdout)?;
    assert!(text.contains("1 passed"), "{text}");
    let warnings = text.lines().filter(|line| line.contains("WARN"));
    Ok(warnings.map(String::from).collect())
}

#[tokio::test]
async fn one_warning_names_the_unread_settings() -> Result {
    if let Ok(type_name) = env::var(CHILD) {
        let (connected, warnings) = with_warnings(connect_twice(&type_name)).await;
        println!("{warnings}");
        return connected;
    }
    let same = "driver = 'memory://own'\nworker.concurrency = 32";
    assert_eq!(warnings("Queue", same, &[])?, [""; 0]);

    let variable = [("GOQUEUE_STATE__URL", "redis://:hunter2@localhost")];
    for type_name in ["Queue", "Log"] {
        let found = warnings(type_name, "worker.timeout = '1s'", &variable)?;
        let expected = format!(
            "`{type_name}::connect_url` does not read `worker.timeout` (set by goqueue.toml), `state.url` (set by \
             GOQUEUE_STATE__URL); `{type_name}::connect(&Config::load()?)` does"
        );
        assert!(
            found.len() == 1 && found[0].ends_with(&expected),
            "{found:?}"
        );
    }

    let found = warnings(
        "pool",
        "driver = 'postgres://db/shop'\nworker.timeout = '1s'",
        &[],
    )?;
    let expected = "`with_pool` does not read `worker.timeout` (set by goqueue.toml); `with_pool(pool, &Config::load()?)` does";
    assert!(
        found.len() == 1 && found[0].ends_with(expected),
        "{found:?}"
    );

    let found = warnings("Queue", "[encryption]\nwrite = 'first'", &[])?;
    assert!(
        found.len() == 1 && found[0].contains("`encryption"),
        "{found:?}"
    );
    Ok(())
}
