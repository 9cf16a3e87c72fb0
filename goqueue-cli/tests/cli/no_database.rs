//! The command in a directory without the SQLite file.

use std::{fs, path::Path};

use goqueue::JobId;

use crate::program::{goqueue, run};

#[test]
fn a_missing_file_is_reported() {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(JobId::new().to_string());
    fs::create_dir(&folder).unwrap();
    let answer = |args: &[&str]| {
        run(goqueue()
            .current_dir(&folder)
            .env("GOQUEUE_DRIVER", "sqlite://jobs.db")
            .args(args))
    };
    let error = answer(&["dead", "list", "mail"]).refused(1);
    assert!(error.contains("there is no database at `"), "{error}");
    assert!(!folder.join("jobs.db").exists());

    let note = answer(&["pause", "mail"]).stderr;
    assert!(note.contains("`sqlite://jobs.db`; creating it"), "{note}");
    assert_eq!(answer(&["dead", "list", "mail"]).code, Some(0));
    fs::remove_dir_all(folder).unwrap();
}

#[test]
fn migrations_are_printed_without_a_database() {
    let sql = |url: &str, from: &str| {
        let url = crate::program::closed(url);
        run(goqueue().args(["migrate", "--sql", "--from", from, "--driver", &url]))
    };
    for url in ["postgres://CLOSED/shop", "mysql://CLOSED/shop"] {
        let (all, later) = (sql(url, "0").out(), sql(url, "2").out());
        assert!(all.contains("CREATE TABLE") && all.contains("goqueue_jobs"));
        assert!(later.contains("goqueue_finished") && later.len() < all.len());
    }
    let error = sql("redis://CLOSED", "0").stderr;
    assert!(error.contains("migrations as SQL"), "{error}");
}
