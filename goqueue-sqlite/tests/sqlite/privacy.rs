//! Who can read the files, and what is left in them of erased jobs.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::fs;

use goqueue_core::{Handler, Job, JobContext, JobError, JobResult, Worker};
use goqueue_sqlite::rusqlite::Connection;
use serde::{Deserialize, Serialize};

use crate::support::Folder;

#[derive(Serialize, Deserialize)]
struct Letter(String);

impl Job for Letter {
    const NAME: &'static str = "letter";
}

impl Handler for Letter {
    async fn handle(self, _: JobContext) -> JobResult {
        match self.0.len() % 3 {
            0 => Ok(()),
            _ => Err(JobError::permanent(self.0)),
        }
    }
}

fn copies(folder: &Folder, text: &str) -> usize {
    let files = fs::read_dir(folder.path()).unwrap();
    let files = files.map(|file| file.unwrap().path());
    // Closing a file of the database releases the locks of this process. No other process has it.
    let count = |path| {
        String::from_utf8_lossy(&fs::read(path).unwrap())
            .matches(text)
            .count()
    };
    files.map(count).sum()
}

#[tokio::test]
async fn no_file_has_the_text_of_erased_jobs() {
    let folder = Folder::new();
    let queue = folder.queue().await;
    let mut config = queue.config().clone();
    config.finished.keep = Some(std::time::Duration::from_secs(3600));
    let queue = queue.with_config(config);

    // Rows of mixed sizes and owners make SQLite move them between pages.
    let letter = |number: usize| {
        let owner = if number.is_multiple_of(3) {
            "marmalade"
        } else {
            "other"
        };
        let text = format!("{owner}{}", ".".repeat(number * 37 % 400));
        queue.enqueue(Letter(text)).tag(owner)
    };
    queue.enqueue_all((0..600).map(letter)).await.unwrap();
    let worker = Worker::builder(&queue).only_registered();
    worker
        .register::<Letter>()
        .build()
        .unwrap()
        .drain()
        .await
        .unwrap();

    // As in the program's own transactions, and in earlier releases: nothing is overwritten.
    let other = Connection::open(folder.file()).unwrap();
    let rows = "CREATE TABLE own (id INTEGER PRIMARY KEY, text); INSERT INTO own VALUES (1, 'marmalade'); DELETE FROM own";
    other.execute_batch(rows).unwrap();

    assert!(queue.erase("marmalade").await.unwrap().dead_letters > 100);
    assert_eq!(copies(&folder, "marmalade"), 0);
    assert!(copies(&folder, "other") > 400);
}

#[tokio::test]
async fn erasing_renumbers_no_row_of_the_program() {
    let folder = Folder::new();
    let queue = folder.queue().await;
    let own = Connection::open(folder.file()).unwrap();
    let rows = "CREATE TABLE notes (text); INSERT INTO notes (rowid, text) VALUES (7, 'a')";
    own.execute_batch(rows).unwrap();

    queue.erase("customer:1").await.unwrap();
    assert_eq!(
        own.query_row("SELECT rowid FROM notes", [], |row| row.get(0)),
        Ok(7)
    );
}

#[tokio::test]
async fn an_open_reader_is_named_and_the_next_erase_finishes() {
    let folder = Folder::new();
    let queue = folder.queue().await;
    let letter = queue.enqueue(Letter("marmalade".into())).tag("a");
    let id = letter.await.unwrap().id();

    let reader = Connection::open(folder.file()).unwrap();
    let read = "BEGIN; SELECT count(*) FROM sqlite_schema";
    reader.execute_batch(read).unwrap();
    queue.job("default", id).cancel().await.unwrap();

    let error = queue.erase("a").await.unwrap_err().to_string();
    assert!(error.contains("erase again"), "{error}");

    reader.execute_batch("COMMIT").unwrap();
    queue.erase("a").await.unwrap();
    assert_eq!(copies(&folder, "marmalade"), 0);
}

#[cfg(unix)]
#[tokio::test]
async fn new_files_are_private_and_existing_ones_keep_their_rights() {
    use std::os::unix::fs::PermissionsExt;

    let modes = |folder: &Folder| {
        let files = fs::read_dir(folder.path()).unwrap();
        Vec::from_iter(
            files.map(|file| file.unwrap().metadata().unwrap().permissions().mode() & 0o777),
        )
    };

    let new = Folder::new();
    let _queue = new.queue().await;
    assert_eq!(modes(&new), [0o600; 3]);

    let shared = Folder::new();
    fs::write(shared.file(), "").unwrap();
    fs::set_permissions(shared.file(), fs::Permissions::from_mode(0o660)).unwrap();
    let _queue = shared.queue().await;
    assert_eq!(modes(&shared), [0o660; 3]);
}
