//! Group and deduplication ids. SQS accepts 1 to 128 visible ASCII characters, while a key of
//! goqueue has up to 256 bytes of any text.

use goqueue_core::{JobId, driver::NewJob};
use sha2::{Digest, Sha256};

const LONGEST: usize = 128;
/// The prefix of hashed keys.
const HASHED: &str = "sha256~";

/// Returns the key if SQS accepts it, otherwise its hash.
pub(crate) fn fitted(key: &str) -> String {
    let fits = (1..=LONGEST).contains(&key.len())
        && key.bytes().all(|byte| byte.is_ascii_graphic())
        && !key.starts_with(HASHED);
    if fits {
        return key.to_owned();
    }

    format!("{HASHED}{}", hex::encode(Sha256::digest(key.as_bytes())))
}

/// Returns the group of a job: its ordering key, or the job's id, so that jobs without a key do not
/// block each other.
pub(crate) fn group(job: &NewJob) -> String {
    match &job.ordering_key {
        Some(key) => fitted(key),
        None => job.id.to_string(),
    }
}

/// Returns the deduplication id of a job: its unique key, or the job's id. A job keeps both in a
/// rerun, where SQS would drop it as a duplicate of its own earlier run.
pub(crate) fn dedup(job: &NewJob) -> String {
    let key = match &job.unique {
        Some(unique) => unique.key.clone(),
        None => job.id.to_string(),
    };

    match job.generation() {
        0 => fitted(&key),
        generation => fitted(&format!("{key}~{generation}")),
    }
}

/// Returns the deduplication id of a copy. SQS drops a message whose id it has seen in the last
/// five minutes, so a copy needs another id than its original; and a copy that is sent twice,
/// because the first response was lost, must be stored once.
pub(crate) fn copy_of(id: JobId, message_id: &str) -> String {
    fitted(&format!("{id}~{message_id}"))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use goqueue_core::{QueueName, driver::UniqueKey};

    use super::*;

    #[test]
    fn a_key_that_fits_stays_readable() {
        for key in ["tenant-7", "a/b:c", &"k".repeat(128)] {
            assert_eq!(fitted(key), key);
        }
    }

    #[test]
    fn other_keys_become_hashes_that_differ() {
        let keys = [
            "with space",
            "kéy",
            "key\u{a0}",
            &"k".repeat(129),
            "sha256~abc",
            "",
        ];

        let mut all: Vec<_> = keys.iter().map(|key| fitted(key)).collect();
        assert!(
            all.iter()
                .all(|key| key.len() == 71 && key.starts_with(HASHED))
        );

        all.sort();
        all.dedup();
        assert_eq!(all.len(), keys.len());

        // FIPS 180-4, appendix of examples: SHA-256 of the empty text.
        assert!(fitted("").ends_with("27ae41e4649b934ca495991b7852b855"));
    }

    #[test]
    fn a_job_is_a_duplicate_only_within_one_run_of_its_workflow() {
        let id = JobId::new();
        let job = |key: Option<&str>, restarts: u32| {
            NewJob {
            id,
            queue: QueueName::new("q").unwrap(),
            body: format!(
                r#"{{"v":1,"id":"{id}","name":"a","queue":"q","payload":0,"enqueued_at":0,"times_restarted":{restarts}}}"#
            )
            .into(),
            delay: Duration::ZERO,
            ordering_key: None,
            unique: key.map(|key| UniqueKey { key: key.into(), hold: Duration::ZERO }),
        }
        };

        assert_eq!(dedup(&job(None, 0)), id.to_string());
        assert_eq!(dedup(&job(Some("k"), 0)), "k");
        assert_eq!(dedup(&job(None, 7)), format!("{id}~7"));
        assert_eq!(dedup(&job(Some("k"), 7)), "k~7");
    }

    #[test]
    fn a_copy_has_an_id_of_its_own_that_is_the_same_each_time() {
        let id = JobId::new();
        assert_eq!(copy_of(id, "m1"), copy_of(id, "m1"));
        assert_ne!(copy_of(id, "m1"), copy_of(id, "m2"));
        assert!(copy_of(id, "m1").starts_with(&id.to_string()));
    }
}
