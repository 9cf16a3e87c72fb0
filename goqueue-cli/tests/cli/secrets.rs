//! No output contains a password, whatever the error.

use std::{
    io::{Read, Write},
    net::TcpListener,
    thread,
};

use super::program::{Answer, closed, file, goqueue, run};

const SECRET: &str = "hunter2";

#[track_caller]
fn hides(answer: &Answer) {
    let shown = format!("{}{}", answer.stdout, answer.stderr);
    assert!(!shown.is_empty() && !shown.contains(SECRET), "{shown}");
}

fn no_command_shows_the_password_of(urls: &[&str]) {
    for url in urls.iter().map(|url| closed(url)) {
        for args in [&["queues", "-v"][..], &["doctor"], &["config", "check"]] {
            hides(&run(goqueue().args(args).args(["--driver", &url])));
        }
        for args in [
            &["doctor", "--json"][..],
            &["config", "check"],
            &["migrate"],
        ] {
            hides(&run(goqueue().args(args).env("GOQUEUE_DRIVER", &url)));
        }
    }
}

#[test]
fn no_command_shows_a_password_of_redis() {
    no_command_shows_the_password_of(&[
        "redis://user:hunter2@CLOSED/0",
        "redis-cluster://:hunter2@CLOSED",
        concat!(
            "redis+unix://",
            env!("CARGO_TARGET_TMPDIR"),
            "/none?pass=hunter2"
        ),
    ]);
}

#[test]
fn no_command_shows_a_password_of_a_database() {
    no_command_shows_the_password_of(&[
        "mysql://user:hunter2@CLOSED/shop",
        "postgres://user:hunter2@CLOSED/shop",
    ]);
}

#[test]
fn no_command_shows_a_password_of_sqs() {
    no_command_shows_the_password_of(&[
        "sqs://us-east-1/?endpoint=http://CLOSED&access_key_id=key&secret_access_key=hunter2\
         &session_token=hunter2",
    ]);
}

#[test]
fn no_command_shows_a_password_of_an_invalid_url() {
    no_command_shows_the_password_of(&[
        "mysql://user:hunter2#@CLOSED/shop",
        "sqs://us-east-1/?endpoint=http://CLOSED&secret_access_key=hunter2",
        "hunter2",
        "kafka://user:hunter2@CLOSED",
    ]);
}

#[test]
fn a_url_in_the_wrong_place_shows_no_password() {
    for url in [
        "redis://:hunter2@CLOSED/0",
        "mysql://user:hunter2#@CLOSED/shop",
    ]
    .map(closed)
    {
        hides(&run(goqueue().args(["queues", &url])));
        hides(&run(goqueue().args(["stats", &url])));
        for variable in ["REDIS", "REDIS__PREFIX", "WORKER__LEASE", "CONFIG"] {
            let variable = format!("GOQUEUE_{variable}");
            hides(&run(goqueue()
                .args(["config", "check"])
                .env(variable, &url)));
        }
    }
}

#[test]
fn no_credential_of_sqs_is_shown_by_any_command() {
    let table = "[sqs]\naccess_key_id = \"key\"\nsecret_access_key = \"hunter2\"\n\
                 session_token = \"hunter2\"\nendpoint = \"http://CLOSED\"\n";
    let good = format!("driver = \"sqs://us-east-1/shop-\"\n{table}");
    // Each has an error that quotes a setting.
    let bad = [
        format!("{good}max_delay = \"1h\"\n"),
        format!("{good}response_time = \"1s\"\n"),
        format!("driver = \"sqs://AKIA:hunter2@us-east-1/\"\n{table}"),
        "driver = \"sqs://us-east-1/?endpoint=http://CLOSED\"\n[sqs]\nsession_token = \"hunter2\"\n".to_owned(),
    ];
    let commands: [&[&str]; 5] = [
        &["config", "check"],
        &["config", "check", "--json"],
        &["doctor"],
        &["doctor", "--json"],
        &["queues", "-v"],
    ];
    for toml in bad.iter().chain([&good]) {
        let path = file("sqs.toml", &closed(toml));
        for args in commands {
            let answer = run(goqueue().args(args).arg("--config").arg(&path));
            hides(&answer);
            let reads = ["config", "doctor"].contains(&args[0]) && *toml == good;
            assert!(answer.code == Some(1) || reads, "{args:?} {answer:?}");
        }
        std::fs::remove_file(path).unwrap();
    }
}

#[test]
fn no_setting_that_sounds_like_a_secret_is_shown() {
    let toml = "driver = \"redis://CLOSED\"\n[redis]\npassword = \"hunter2\"\n[mysql]\napi_token = \"hunter2\"\n";
    let path = file("secret.toml", &closed(toml));
    for args in [&["config", "check"][..], &["doctor"], &["queues"]] {
        hides(&run(goqueue().args(args).arg("--config").arg(&path)));
    }
    std::fs::remove_file(path).unwrap();
}

#[test]
fn the_check_of_the_settings_names_each_header_and_limit_but_shows_no_header() {
    let toml = "driver = 'memory://'\n\
                [forward.mail]\njobs = 'mail'\nurl = 'https://example.org/jobs'\n\
                headers = { Authorization = 'Bearer hunter2', X-Other = 'hunter2' }\n\
                [limits.model]\nqueues = ['mail']\nconcurrency = 2\nunits = '60000/1m'\n";
    let path = file("headers.toml", toml);
    for args in [&["config", "check"][..], &["config", "check", "--json"]] {
        let answer = run(goqueue().args(args).arg("--config").arg(&path));
        hides(&answer);
        let shown = answer.out();
        for text in ["forward.mail.headers", "limits.model.units"] {
            assert!(shown.contains(text), "{shown}");
        }
    }
}

#[test]
fn no_command_repeats_a_password_that_the_server_has_quoted() {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!(
        "postgres://user@{}/shop?sslmode=disable",
        server.local_addr().unwrap()
    );
    thread::spawn(move || {
        let fields = b"SFATAL\0C28000\0Mno login with password=hunter2\0\0";
        let length = u32::try_from(fields.len() + 4).unwrap().to_be_bytes();
        for mut client in server.incoming().flatten() {
            drop(client.read(&mut [0; 1024]));
            drop(client.write_all(&[&b"E"[..], &length, fields].concat()));
        }
    });

    for args in [&["queues"][..], &["doctor"], &["doctor", "--json"]] {
        let answer = run(goqueue().args(args).args(["--driver", &url]));
        hides(&answer);
        assert!(format!("{answer:?}").contains("no login"), "{answer:?}");
    }
}
