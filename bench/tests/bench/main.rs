//! The exit code of the benchmark.

#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{fs, os::unix::fs::PermissionsExt, path::Path, process::Command};

/// Runs a short contest on SQLite, beside another build that only prints this line. Returns the
/// exit code and the output.
fn contest_beside(answer: &str) -> (Option<i32>, String) {
    let other = Path::new(env!("CARGO_TARGET_TMPDIR")).join("other-build");
    fs::write(&other, format!("#!/bin/sh\necho '{answer}'\n")).unwrap();
    fs::set_permissions(&other, fs::Permissions::from_mode(0o755)).unwrap();
    let arguments =
        "sqlite --only rates --rows one-caller --jobs 100 --rounds 1 --no-peers --beside";
    let output = Command::new(env!("CARGO_BIN_EXE_goqueue-bench"))
        .args(arguments.split(' '))
        .arg(other)
        .output()
        .unwrap();
    let text = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8(text).unwrap())
}

// One test, since all runs use the same SQLite file.
#[test]
fn the_exit_code_is_1_after_a_miss_or_a_failed_contender() {
    let (code, text) = contest_beside(r#"{"value":0.001,"profile":"debug build"}"#);
    assert_eq!(code, Some(0), "{text}");
    assert!(text.contains("1 of 1 targets met"), "{text}");

    let (code, text) = contest_beside(r#"{"value":1e9,"profile":"debug build"}"#);
    assert_eq!(code, Some(1), "{text}");
    assert!(
        text.contains("MISSED sqlite: enqueue, one caller"),
        "{text}"
    );
    assert!(text.contains("must not slow down producers"), "{text}");

    let (code, text) = contest_beside("no result");
    assert_eq!(code, Some(1), "{text}");
    assert!(text.contains("results are missing"), "{text}");
}
