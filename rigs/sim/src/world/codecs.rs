//! Encryption with a rotation that never ends: each process writes with one of two keys, and all
//! read both.

use goqueue::{
    Envelope, Queue,
    codec::{Compression, Keys},
    driver::{RecordWrite, Verdict},
    memory::MemoryDriver,
};

use super::{Process, SCRIPTED, Site, schedules::TICKS};

const KEYS: [(&str, [u8; 32]); 2] = [("even", [2; 32]), ("odd", [1; 32])];

/// How a plain payload begins, also inside a document, and the plain values and errors of records.
const PLAIN: [&str; 5] = [
    SCRIPTED,
    "{\"job\":{",
    "{\\\"job\\\":{",
    "\"output\":",
    "\"text\":\"half\"",
];

fn keys(first: usize) -> Keys {
    let ((name, key), (other, other_key)) = (KEYS[first % 2], KEYS[(first + 1) % 2]);
    Keys::new(name, key).also(other, other_key)
}

/// Returns the payload of a job as it was enqueued.
pub(super) fn payload(job: &Envelope) -> Option<String> {
    if !job.is_encoded() {
        return Some(job.payload.get().into());
    }
    // A handle that outlived the run would draw its random numbers only in the first one.
    let reader = Queue::new(MemoryDriver::new()).with_codec(keys(0));
    Some(reader.payload_of(job).ok()?.get().into())
}

impl Process {
    pub(super) fn with_codecs(&self, queue: Queue) -> Queue {
        if !self.world.program.setup.encrypts {
            return queue;
        }
        let queue = queue.with_codec(keys(self.pid as usize));
        queue.with_codec(Compression::new())
    }

    /// Reports a job that is stored with a readable payload.
    pub(super) fn check_job_is_encrypted(&self, body: &[u8]) {
        if self.world.program.setup.encrypts {
            let job = Envelope::decode(body);
            let is_plain_tick =
                job.is_ok_and(|job| job.queue.as_str() == TICKS && !job.is_encoded());
            self.report_plain(body, is_plain_tick);
        }
    }

    /// Reports a record with a readable payload or value.
    pub(super) fn check_record_is_encrypted(&self, write: &RecordWrite) {
        if let Some(record) = write
            .record
            .as_ref()
            .filter(|_| self.world.program.setup.encrypts)
        {
            let text = String::from_utf8_lossy(&record.value).replace("\"value\":null", "");
            let has_value =
                ["step", "signal", "message", "batchoutput", "waketimer"].contains(&write.key.kind);
            self.report_plain(&record.value, has_value && text.contains("\"value\":"));
        }
    }

    /// Reports an error that is stored in a readable form.
    pub(super) fn check_verdict_is_encrypted(&self, verdict: &Verdict) {
        if let Verdict::Retry { error, .. } | Verdict::Dead { error, .. } = verdict
            && self.world.program.setup.encrypts
        {
            self.report_plain(error.as_bytes(), !error.starts_with("encrypted:"));
        }
    }

    /// Checks that the workers have closed their backend to a producer without keys if they encrypt,
    /// and that it can be opened again.
    pub(super) async fn check_producer_without_keys(&self) {
        let layout = *self.world.layout.lock();
        let queue = self.bare_queue_at(layout.jobs, layout.store, &self.world.sites[&Site::Server]);

        for is_closed in [self.world.program.setup.encrypts, false] {
            // Connecting would do this.
            self.expect(queue.requires_encryption().await);
            if queue.enqueue_raw("plain", "1").into_new_job().is_err() != is_closed {
                let text = format!("expected a producer without keys to be refused: {is_closed}");
                self.report("not encrypted", text);
            }
            self.expect(queue.stop_requiring_encryption().await);
        }
    }

    fn report_plain(&self, stored: &[u8], is_plain: bool) {
        let text = String::from_utf8_lossy(stored);
        if is_plain || PLAIN.iter().any(|plain| text.contains(plain)) {
            self.report("not encrypted", format!("a backend got {text}"));
        }
    }
}
