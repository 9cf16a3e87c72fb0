//! Records that processes share.
//!
//! Each one is a string: its version (8 bytes), when it wakes (6 bytes, milliseconds since the Unix
//! epoch), 1 if it expires, and its value.
//!
//! Usually the server lets a record expire. If it may also evict such keys (`eviction.rs`), the
//! expiry is *hidden*: the key has none, and the header has that time plus 2^47 in place of the
//! time to wake. A record that is to last five years or more has no expiry of either kind.

use std::{
    sync::atomic::Ordering,
    time::{Duration, UNIX_EPOCH},
};

use async_trait::async_trait;
use bytes::{Buf, BufMut, Bytes};
use futures_util::future::join_all;
use goqueue_core::{
    Result,
    driver::{
        Announcements, DueRecords, Page, PageRequest, Record, RecordKey, RecordPatch, RecordWrite,
        StateStore, WriteCondition, WriteOutcome,
    },
};
use redis::{Cmd, FromRedisValue, ParsingError, ToRedisArgs, Value, cmd};

use crate::{
    RedisDriver,
    driver::Inner,
    error::is_cross_slot,
    inspect::{cursor, limit},
    record::millis,
    scripts::{
        STATE_DUE, STATE_LIST, STATE_PATCH, STATE_READ, STATE_TIMES, STATE_WRITE, Script, key,
    },
    sweep::turn_key,
};

/// The maximum number of records per call. Each has up to 64 KiB.
const MAX_RECORDS: usize = 64;
/// The length of a record without its value.
const HEADER: usize = 15;
/// The time of a record that never wakes.
const NEVER: u64 = (1 << 48) - 1;
/// Added to a hidden expiry.
const HIDDEN: u64 = 1 << 47;
/// The expiry of a record that is neither listed nor ever expires.
pub(crate) const UNTIL_DELETED: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

#[async_trait]
impl StateStore for RedisDriver {
    async fn read(&self, keys: Vec<RecordKey>) -> Result<Vec<Option<Record>>> {
        let stored = self.0.read_records(&keys).await;
        let stored = stored.map_err(|error| self.0.refuse_at_start(error))?;
        let record = |stored: Option<Stored>| Some(stored?.record);
        Ok(stored.into_iter().map(record).collect())
    }

    async fn write(&self, writes: Vec<RecordWrite>) -> Result<Vec<WriteOutcome>> {
        let mode = if self.0.hides_expiries().await {
            "hide"
        } else {
            ""
        };

        let add_args = |command: &mut Cmd, write: &RecordWrite| {
            match write.condition {
                WriteCondition::Always => command.arg("*"),
                WriteCondition::Absent => command.arg(""),
                WriteCondition::Version(version) => command.arg(&version.to_be_bytes()),
            };
            command.arg(encode(write));
            for after in [write.wakes_in, write.expires_in] {
                let after = after.map(|after| millis(after).to_string());
                command.arg(after.unwrap_or_default());
            }
        };

        let are_done = match self.0.list_and_write(&writes, mode, add_args).await? {
            Some(is_done) => vec![is_done],
            None => {
                self.0.list_lasting(&writes).await?;
                self.0
                    .run_on_records(&STATE_WRITE, &writes, |write| &write.key, mode, add_args)
                    .await?
            }
        };

        let outcome = |is_done| {
            if is_done {
                WriteOutcome::Done
            } else {
                WriteOutcome::Conflict
            }
        };
        Ok(are_done.into_iter().flatten().map(outcome).collect())
    }

    async fn forget(&self, keys: Vec<RecordKey>) -> Result<()> {
        const OPERATION: &str = "write records";

        let delete = |keys: &[RecordKey]| {
            let mut delete = cmd("DEL");
            delete.arg(Vec::from_iter(
                keys.iter().map(|key| self.0.record_key(key)),
            ));
            async move { self.0.connection.send::<()>(OPERATION, &delete).await }
        };
        self.0.in_chunks(&keys, delete).await?;

        let unlists = keys.chunk_by(|a, b| a.kind == b.kind).map(async |keys| {
            let mut unlist = cmd("ZREM");
            unlist.arg(self.0.lasting_key(keys[0].kind));
            unlist.arg(Vec::from_iter(keys.iter().map(|key| key.id.as_str())));
            self.0.connection.send(OPERATION, &unlist).await
        });
        join_all(unlists).await.into_iter().collect()
    }

    async fn patch(&self, patch: RecordPatch) -> Result<Option<Record>> {
        let mut command = STATE_PATCH.on_keys(vec![self.0.record_key(&patch.key)]);
        command.arg(patch.to_write(None).as_ref().map(encode));
        command.arg(millis(patch.expires_in).max(1));
        command.arg(self.0.hides_expiries().await);
        command.arg(patch.expected.len());
        for (at, bytes) in patch.expected.iter().chain(&patch.changes) {
            command.arg(at).arg(&bytes[..]);
        }

        let run = self
            .0
            .connection
            .run("write records", &STATE_PATCH, &command);
        let value: Option<Bytes> = run.await?;
        Ok(value.map(|value| patch.result(value)))
    }

    fn ordered_writes(&self) -> usize {
        // Only the writes within one call of the script are ordered.
        if self.0.is_sharded() { 1 } else { MAX_RECORDS }
    }

    async fn announce_changes(&self, text: String) -> Result<()> {
        self.0.channel.send(&self.0.connection, &text).await
    }

    async fn announcements(&self) -> Result<Option<Box<dyn Announcements>>> {
        self.0.channel.subscribe().await.map(Some)
    }

    async fn due(&self, keys: Vec<RecordKey>, hold: Duration) -> Result<DueRecords> {
        let replies: Vec<(u64, Option<u64>, Vec<Option<Stored>>)> = self
            .0
            .run_on_records(&STATE_DUE, &keys, |key| key, millis(hold), |_, _| {})
            .await?;

        let now = replies.iter().map(|(now, ..)| *now).max();
        let next = replies.iter().filter_map(|(_, next, _)| *next).min();
        let stored = replies.into_iter().flat_map(|(.., stored)| stored);
        Ok(DueRecords {
            now: UNIX_EPOCH + Duration::from_millis(now.unwrap_or_default()),
            records: stored.map(|stored| Some(stored?.record)).collect(),
            next: next.map(Duration::from_millis),
        })
    }

    async fn scan(&self, page: PageRequest) -> Result<Page<RecordWrite>> {
        let Page { items: keys, next } = self
            .0
            .record_keys(page.after.as_deref(), limit(&page)?)
            .await?;
        let found: Vec<Vec<WithTimes>> = self
            .0
            .run_on_records(&STATE_TIMES, &keys, |key| key, "", |_, _| {})
            .await?;

        let write = |(key, (stored, expires_in, wakes_in)): (_, WithTimes)| {
            let Stored {
                record, expires, ..
            } = stored?;
            Some(RecordWrite {
                key,
                condition: WriteCondition::Absent,
                record: Some(record),
                expires_in: expires_in
                    .map(Duration::from_millis)
                    .or(expires.then_some(UNTIL_DELETED)),
                wakes_in: wakes_in.map(Duration::from_millis),
            })
        };

        let found = keys.into_iter().zip(found.into_iter().flatten());
        Ok(Page {
            items: found.filter_map(write).collect(),
            next,
        })
    }

    async fn list(&self, kind: &'static str, page: PageRequest) -> Result<Page<(String, Record)>> {
        let limit = limit(&page)?;
        let start = page.after.map_or("-".into(), |after| format!("({after}"));
        let mut range = cmd("ZRANGEBYLEX");
        range.arg(self.0.lasting_key(kind)).arg(start).arg("+");
        range.arg("LIMIT").arg(0).arg(limit);
        let ids: Vec<String> = self.0.connection.send("list records", &range).await?;

        let keys: Vec<_> = ids.iter().map(|id| RecordKey::new(kind, id)).collect();
        let stored = self.0.read_records(&keys).await?;

        let next = ids.last().filter(|_| ids.len() == limit).cloned();
        let lasting = |(id, stored): (_, Option<Stored>)| {
            let stored = stored.filter(|stored| !stored.expires)?;
            Some((id, stored.record))
        };
        let items = ids.into_iter().zip(stored).filter_map(lasting).collect();
        Ok(Page { items, next })
    }
}

impl Inner {
    /// Returns the key of a record. Records with the same id are in the same slot of a cluster, and
    /// those of a queue in the slot of the queue.
    fn record_key(&self, record: &RecordKey) -> String {
        key(&self.prefix, &record.id, &format!("state:{}", record.kind))
    }

    /// Returns the key of the set with the ids of all records of a kind that were ever stored
    /// without an expiry.
    fn lasting_key(&self, kind: &str) -> String {
        format!("{}:state:{kind}", self.prefix)
    }

    /// Returns the keys of some records, of all kinds.
    pub(crate) async fn record_keys(
        &self,
        after: Option<&str>,
        count: usize,
    ) -> Result<Page<RecordKey>> {
        // A cursor consists of the number of a server and that server's `SCAN` cursor.
        let after = after.unwrap_or("0.0");
        let (server, at) = after.split_once('.').unwrap_or((after, ""));
        let server: usize = cursor(server)?;
        let at: u64 = cursor(at)?;

        let start = format!("{}:{{", self.prefix);
        let escaped: String = start.chars().flat_map(|one| ['\\', one]).collect();
        let mut scan = cmd("SCAN");
        scan.arg(at)
            .arg("MATCH")
            .arg(format!("{escaped}*}}:2:state:*"));
        scan.arg("COUNT").arg(count);

        let reply = self.connection.send_to("list records", server, &scan);
        let Some((at, names)): Option<(u64, Vec<String>)> = reply.await? else {
            return Ok(Page {
                items: Vec::new(),
                next: None,
            });
        };

        let key = |name: &String| {
            let (id, kind) = name.strip_prefix(&start)?.rsplit_once("}:2:state:")?;
            Some(RecordKey::stored(kind, id)).filter(|key| *key != turn_key())
        };
        Ok(Page {
            items: names.iter().filter_map(key).collect(),
            next: Some(format!("{}.{at}", server + usize::from(at == 0))),
        })
    }

    async fn read_records(&self, keys: &[RecordKey]) -> Result<Vec<Option<Stored>>> {
        let chunks = self.in_chunks(keys, |keys| self.read_chunk(keys)).await?;
        Ok(chunks.into_iter().flatten().collect())
    }

    async fn read_chunk(&self, keys: &[RecordKey]) -> Result<Vec<Option<Stored>>> {
        const OPERATION: &str = "read records";

        let keys = Vec::from_iter(keys.iter().map(|key| self.record_key(key)));
        if !self.eviction.hides_expiries() {
            let mut get = cmd("MGET");
            let values: Vec<Option<Bytes>> =
                self.connection.send(OPERATION, get.arg(&keys)).await?;

            // An invalid value counts as a missing record, so that the other records can be read.
            let records = Vec::from_iter(values.into_iter().map(|value| Stored::decode(value?)));
            if !records.iter().flatten().any(|one| one.has_hidden_expiry) {
                return Ok(records);
            }
        }

        let command = STATE_READ.on_keys(keys);
        self.connection.run(OPERATION, &STATE_READ, &command).await
    }

    /// Reads records with a script, which a server with shards does not split as it may split
    /// `MGET`.
    pub(crate) async fn touch_records(&self, keys: &[RecordKey]) -> Result<()> {
        let read = self.run_on_records::<_, Value>(&STATE_READ, keys, |key| key, "", |_, _| {});
        read.await.map(drop)
    }

    /// Adds a single record to the list of its kind and writes it, with one call. Returns `None` if
    /// that is not possible.
    async fn list_and_write(
        &self,
        writes: &[RecordWrite],
        mode: &str,
        add_args: impl Fn(&mut Cmd, &RecordWrite),
    ) -> Result<Option<Vec<bool>>> {
        let write = match writes {
            [write] if is_lasting(write) && !self.is_sharded() => write,
            _ => return Ok(None),
        };

        let keys = [
            self.record_key(&write.key),
            self.lasting_key(write.key.kind),
        ];
        let mut command = STATE_WRITE.on_keys(keys.into());
        add_args(command.arg(mode), write);
        command.arg(&write.key.id);

        let run = self.connection.run("write records", &STATE_WRITE, &command);
        match run.await {
            Err(error) if is_cross_slot(&error) => {
                self.has_shards.store(true, Ordering::Relaxed);
                Ok(None)
            }
            reply => reply.map(Some),
        }
    }

    /// Adds records that never expire to the lists of their kinds. The lists are in other slots of
    /// a cluster. The caller writes the records afterwards, so that no stored record is missing
    /// from its list.
    async fn list_lasting(&self, writes: &[RecordWrite]) -> Result<()> {
        let lasting: Vec<_> = writes
            .iter()
            .filter(|write| is_lasting(write))
            .map(|write| &write.key)
            .collect();

        let calls = lasting.chunk_by(|a, b| a.kind == b.kind).map(async |keys| {
            let list = self.lasting_key(keys[0].kind);
            let members = Vec::from_iter(keys.iter().map(|key| (0, key.id.as_str())));
            let mut add = cmd("ZADD");
            match self
                .connection
                .send("write records", add.arg(&list).arg(&members))
                .await
            {
                Err(error) if error.is_backend_full() => {
                    let mut add = STATE_LIST.on_keys(vec![list]);
                    self.connection
                        .run("write records", &STATE_LIST, add.arg(&members))
                        .await
                }
                added => added,
            }
        });

        join_all(calls).await.into_iter().collect()
    }

    /// Runs a script on records, with `first` before the arguments of each. Returns the reply of
    /// each call.
    pub(crate) async fn run_on_records<T, R: FromRedisValue>(
        &self,
        script: &'static Script,
        items: &[T],
        key_of: impl Fn(&T) -> &RecordKey,
        first: impl ToRedisArgs,
        add_args: impl Fn(&mut Cmd, &T),
    ) -> Result<Vec<R>> {
        self.in_chunks(items, |items| {
            let keys = items.iter().map(|item| self.record_key(key_of(item)));
            let mut command = script.on_keys(keys.collect());
            command.arg(&first);
            items.iter().for_each(|item| add_args(&mut command, item));
            async move { self.connection.run("write records", script, &command).await }
        })
        .await
    }

    /// Makes calls for a bounded number of records each. With shards a call has one record, since
    /// each record may be in another slot. The client of a cluster could split `MGET`, but leaves
    /// out nodes that it has not reached.
    async fn in_chunks<'a, T, R, F: Future<Output = Result<R>>>(
        &self,
        items: &'a [T],
        call: impl Fn(&'a [T]) -> F,
    ) -> Result<Vec<R>> {
        let most = if self.is_sharded() { 1 } else { MAX_RECORDS };
        let replies = join_all(items.chunks(most).map(&call)).await;

        let mut all = Vec::with_capacity(replies.len());
        for (reply, chunk) in replies.into_iter().zip(items.chunks(most)) {
            match reply {
                // Only this error reveals that there are shards behind a single address. The call
                // has changed nothing.
                Err(error) if chunk.len() > 1 && is_cross_slot(&error) => {
                    self.has_shards.store(true, Ordering::Relaxed);
                    // In turn, since the caller may rely on the order of its writes.
                    for item in chunk.chunks(1) {
                        all.push(call(item).await?);
                    }
                }
                reply => all.push(reply?),
            }
        }

        Ok(all)
    }
}

/// A record, and the milliseconds until it expires and until it wakes.
type WithTimes = (Option<Stored>, Option<u64>, Option<u64>);

/// A record as it is stored.
struct Stored {
    record: Record,
    expires: bool,
    has_hidden_expiry: bool,
}

fn is_lasting(write: &RecordWrite) -> bool {
    write.record.is_some() && write.expires_in.is_none()
}

/// Encodes the record of a write. The script sets when it wakes.
fn encode(write: &RecordWrite) -> Vec<u8> {
    let Some(record) = &write.record else {
        return Vec::new();
    };

    let mut stored = Vec::with_capacity(HEADER + record.value.len());
    stored.put_u64(record.version);
    stored.put_uint(NEVER, 6);
    stored.put_u8(write.expires_in.is_some().into());
    stored.put_slice(&record.value);
    stored
}

impl FromRedisValue for Stored {
    fn from_redis_value(value: Value) -> Result<Self, ParsingError> {
        Self::decode(Bytes::from_redis_value(value)?).ok_or_else(|| "invalid record".into())
    }
}

impl Stored {
    fn decode(mut stored: Bytes) -> Option<Self> {
        if stored.len() < HEADER {
            return None;
        }

        let version = stored.get_u64();
        let time = stored.get_uint(6);
        let expires = stored.get_u8() == 1;

        Some(Self {
            expires,
            has_hidden_expiry: expires && (HIDDEN..NEVER).contains(&time),
            record: Record {
                version,
                value: stored,
            },
        })
    }
}
