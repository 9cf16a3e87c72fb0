//! Writes layout 1 of the queue `q`, as the version with that layout does.

use std::time::{Duration, UNIX_EPOCH};

use bytes::BufMut;
use goqueue_core::driver::NewJob;
use redis::{AsyncCommands, aio::MultiplexedConnection};

use super::Server;

pub struct Old(MultiplexedConnection);

fn key(name: &str) -> String {
    format!("goqueue:{{q}}:{name}")
}

fn after(time: Duration) -> u64 {
    (UNIX_EPOCH.elapsed().unwrap() + time).as_millis() as u64
}

fn put_text(to: &mut Vec<u8>, width: usize, text: Option<&str>) {
    if let Some(text) = text {
        to.put_uint(text.len() as u64, width);
        to.put_slice(text.as_bytes());
    }
}

fn put_rest(to: &mut Vec<u8>, job: &NewJob, error: Option<&str>) {
    let (ordering, unique) = (
        job.ordering_key.as_deref(),
        job.unique.as_ref().map(|unique| &*unique.key),
    );
    to.put_u8(ordering.map_or(0, |_| 1) + unique.map_or(0, |_| 2) + error.map_or(0, |_| 4));
    put_text(to, 2, ordering);
    put_text(to, 2, unique);
    put_text(to, 4, error);
    to.put_slice(&job.body);
}

impl Old {
    pub async fn on(server: &Server) -> Self {
        Self(server.raw().await)
    }

    pub async fn push(&mut self, job: &NewJob) {
        self.failed(job, 0).await;
    }

    /// Stores a job after some failed attempts.
    pub async fn failed(&mut self, job: &NewJob, attempts: u32) {
        let (mut record, due) = (vec![1], after(job.delay));
        record.put_uint(due, 6);
        record.put_slice(job.id.as_uuid().as_bytes());
        record.put_u32(attempts);
        put_rest(&mut record, job, (attempts > 0).then_some("went wrong"));
        self.take_unique(job, true).await;
        if let Some(ordering) = &job.ordering_key {
            let first: Option<u64> = self.0.hget(key("lanes"), ordering).await.unwrap();
            let number: u64 = self.0.hincr(key("lanes"), "", 1).await.unwrap();
            if let Some(first) = first {
                let member = [&number.to_be_bytes()[2..], &record].concat();
                if !job.delay.is_zero() {
                    self.add("parked:due", &member, due).await;
                }
                return self.add("parked", &member, first).await;
            }
            let () = self.0.hset(key("lanes"), ordering, number).await.unwrap();
        }
        if job.delay.is_zero() {
            let () = self.0.rpush(key("ready"), record).await.unwrap();
        } else {
            self.add("scheduled", &record, due).await;
        }
    }

    /// Stores the unique key of a job that is live, or has ended.
    pub async fn take_unique(&mut self, job: &NewJob, is_live: bool) {
        let Some(unique) = &job.unique else { return };
        let (mut taken, until) = (job.id.as_uuid().as_bytes().to_vec(), after(unique.hold));
        taken.put_u8(is_live.into());
        taken.put_uint(until, 6);
        let () = self
            .0
            .hset(key("unique"), &unique.key, taken)
            .await
            .unwrap();
        if !is_live {
            self.add("unique:holds", unique.key.as_bytes(), until).await;
        }
    }

    /// Leases the first ready job.
    pub async fn reserve(&mut self, time: Duration) {
        let record: Vec<u8> = self.0.lpop(key("ready"), None).await.unwrap();
        let lease = [&record[7..23], b"token..3"].concat();
        let () = self.0.hset(key("running"), &lease, record).await.unwrap();
        self.add("leases", &lease, after(time)).await;
    }

    /// Stores a dead letter with 7 attempts that died at the time 12,345.
    pub async fn dead(&mut self, job: &NewJob) {
        let (mut letter, id) = (vec![1], *job.id.as_uuid().as_bytes());
        letter.put_u32(7);
        letter.put_uint(12_345, 6);
        put_text(&mut letter, 2, Some("exhausted"));
        put_text(&mut letter, 4, Some("two\nlines"));
        put_rest(&mut letter, job, None);
        let () = self.0.hset(key("dead"), &id[..], letter).await.unwrap();
        self.add("dead:order", &id, 0).await;
        self.add("dead:age", &id, after(Duration::ZERO)).await;
    }

    async fn add(&mut self, name: &str, member: &[u8], score: u64) {
        let () = self.0.zadd(key(name), member, score).await.unwrap();
    }
}
