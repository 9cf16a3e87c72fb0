//! Kills `goqueue serve` and the endpoint while jobs are in progress.
//!
//! The file of such a job is a named pipe. So its handler works until the test writes to the pipe,
//! and can read it only once.

use std::{
    fs::{self, File},
    io::Write,
    os::unix::fs::OpenOptionsExt,
    process::Command,
    time::Duration,
};

use goqueue::{JobId, Queue};
use serde_json::Value;

use super::{Language, OUTPUT, Setup, until};
use crate::{
    places::{Kind, on_backends},
    program::{PATIENCE, run},
};

const RETRIES: [(&str, &str); 4] = [
    ("GOQUEUE_WORKER__LEASE", "10s"),
    ("GOQUEUE_RETRY__INITIAL_DELAY", "200ms"),
    ("GOQUEUE_RETRY__MULTIPLIER", "1"),
    ("GOQUEUE_RETRY__MAX_ATTEMPTS", "1000"),
];

/// A job whose handler is reading its pipe.
struct Started {
    id: JobId,
    file: &'static str,
    pipe: File,
}

impl Setup {
    async fn start(&self, queue: &Queue, name: &str, file: &'static str) -> Started {
        let path = self.folder.join(file);
        run(Command::new("mkfifo").arg(&path)).out();
        let job = queue.enqueue_raw(
            name,
            format!(r#"{{"id":9007199254740993,"file":"{file}"}}"#),
        );
        let job = job.queue("files").tracked(Duration::from_secs(3600));
        let (id, mut pipe) = (job.await.unwrap().id(), None);
        until("the handler reads", async || {
            let mut options = File::options();
            pipe = options
                .write(true)
                .custom_flags(nix::libc::O_NONBLOCK)
                .open(&path)
                .ok();
            pipe.is_some()
        })
        .await;
        if name.ends_with("later") {
            until("the job is parked", async || {
                !queue.steps(id).await.unwrap().is_empty()
            })
            .await;
        }
        Started {
            id,
            file,
            pipe: pipe.unwrap(),
        }
    }

    /// Replaces the pipe, so that the next request for the job succeeds.
    fn allow_repeat(&self, job: &Started) {
        fs::write(self.folder.join("new"), "abc").unwrap();
        fs::rename(self.folder.join("new"), self.folder.join(job.file)).unwrap();
    }
}

async fn assert_done(queue: &Queue, id: JobId) {
    let output: Value = queue.job("files", id).result(PATIENCE).await.unwrap();
    assert_eq!(output.to_string(), OUTPUT);
}

on_backends!(jobs_survive_kills with Python and Node: redis, postgres, sqlite);
async fn jobs_survive_kills(kind: Kind) {
    let language = if kind == Kind::Postgres {
        Language::Python
    } else {
        Language::Node
    };
    let setup = Setup::new(kind).await;
    let queue = setup.place.queue().await;
    let (handler, server) = (setup.handler(language).await, setup.serve(&RETRIES).await);

    let Started {
        id: parked,
        mut pipe,
        ..
    } = setup.start(&queue, "file.checksum_later", "a").await;
    let running = setup.start(&queue, "file.checksum", "b").await;
    drop(server);
    // The handler repeats this callback until a server is back. A second request for the job would
    // hang.
    pipe.write_all(b"abc").unwrap();
    drop(pipe);
    setup.allow_repeat(&running);
    let timeout = [("GOQUEUE_FORWARD__FILES__CALLBACK_TIMEOUT", "5s")];
    let server = setup.serve(&[&RETRIES[..], &timeout].concat()).await;
    assert_done(&queue, parked).await;
    assert_done(&queue, running.id).await;

    let running = setup.start(&queue, "file.checksum", "d").await;
    let parked = setup.start(&queue, "file.checksum_later", "c").await;
    drop(handler);
    setup.allow_repeat(&parked);
    setup.allow_repeat(&running);
    let handler = setup.handler(language).await;
    assert_done(&queue, parked.id).await;
    assert_done(&queue, running.id).await;
    drop((handler, server));
    setup.place.leave().await;
}
