//! Encryption with a rotation that never ends: each process writes with one of two keys, and all
//! read both.

use goqueue::{
    Envelope, Queue,
    codec::{Compression, Keys},
    driver::RecordWrite,
    memory::MemoryDriver,
};

use super::{Process, schedules::TICKS};

const KEYS: [(&str, [u8; 32]); 2] = [("even", [2; 32]), ("odd", [1; 32])];

/// How a plain payload begins, also inside a document, and the plain values of records.
const PLAIN: [&str; 4] = [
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

    fn report_plain(&self, stored: &[u8], is_plain: bool) {
        let text = String::from_utf8_lossy(stored);
        if is_plain || PLAIN.iter().any(|plain| text.contains(plain)) {
            self.report("not encrypted", format!("a backend got {text}"));
        }
    }
}
