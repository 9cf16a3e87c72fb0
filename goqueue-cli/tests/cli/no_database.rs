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
