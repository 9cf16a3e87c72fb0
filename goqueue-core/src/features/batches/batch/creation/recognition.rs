//! Tells which of the jobs that a call adds to a batch an earlier call has added already.
//! `records/mod.rs` explains the terms.

use std::collections::{BTreeSet, HashMap};

use crate::{
    batch::records::{copies::Chosen, head::Head, ledger::Ledger},
    codec::Codecs,
    error::{Error, Result},
    queue::{Enqueue, Form},
};

/// In a batch with a key, the prefix of the copy keys of the creator's members. Other prefixes are
/// numbers of members, so none equals it.
pub(crate) const CREATOR: &str = "key-";

/// How many jobs with each fingerprint an attempt has added.
#[derive(Debug, Default)]
pub(crate) struct Seen(HashMap<u64, u64>);

/// How a job that is to be added is recognized.
#[derive(Default)]
pub(crate) struct Identity {
    /// Its copy key.
    pub(super) key: String,
    /// Its copy keys in the former forms of its type, and outside of its step.
    pub(super) former_keys: Vec<String>,
    form: Option<Form>,
}

impl From<String> for Identity {
    fn from(key: String) -> Self {
        Self {
            key,
            ..Self::default()
        }
    }
}

/// Returns the forms to note in the head for these jobs.
pub(super) fn forms_of<'a>(jobs: impl Iterator<Item = &'a Identity>) -> BTreeSet<Form> {
    let forms: BTreeSet<_> = jobs.filter_map(|job| job.form.as_ref()).collect();
    forms.into_iter().cloned().collect()
}

impl Seen {
    /// Returns the identities of the next jobs for the batch with this head. The other arguments
    /// are those of [`keys`](Self::keys).
    pub(crate) fn identify(
        &mut self,
        prefix: &str,
        jobs: &[Enqueue],
        head: &Head,
        codecs: &Codecs,
        labels: &str,
    ) -> Result<Vec<Identity>> {
        let mut identities = Vec::with_capacity(jobs.len());
        for job in jobs {
            let former_forms = job.former_forms(&head.forms);
            let mut fingerprints = vec![job.fingerprint()];
            for form in &former_forms {
                // `keys` numbers equal fingerprints, so it has to get each only once.
                let former = job.fingerprint_in(form);
                if !fingerprints.contains(&former) {
                    fingerprints.push(former);
                }
            }

            let mut keys = self.keys(prefix, fingerprints, codecs, labels)?;
            identities.push(Identity {
                key: keys.remove(0),
                former_keys: keys,
                form: Some(job.form()),
            });
        }
        Ok(identities)
    }

    /// Returns the copy keys of the next jobs. A key depends on the job's content and not on its
    /// position, since a retry may add the jobs in another order.
    ///
    /// The keys are readable, so the codecs that `labels` names hide the fingerprints. Every
    /// repetition has to pass the same labels, whichever key encrypts its jobs.
    pub(crate) fn keys(
        &mut self,
        prefix: &str,
        fingerprints: impl IntoIterator<Item = u64>,
        codecs: &Codecs,
        labels: &str,
    ) -> Result<Vec<String>> {
        let key = |fingerprint| {
            let hash = codecs
                .keyed_hash(labels, fingerprint)
                .map_err(|error| Error::Codec {
                    action: "recognize the jobs of an earlier call".into(),
                    source: error.into(),
                })?;

            let nth = self.0.entry(hash).or_default();
            *nth += 1;
            Ok(format!("{prefix}{hash:x}-{nth}"))
        };

        fingerprints.into_iter().map(key).collect()
    }
}

impl Ledger {
    /// Returns for each job the copy that an earlier call has added, in any form. Takes one read.
    pub(super) async fn recognize(&self, jobs: &[Identity]) -> Result<Vec<Option<Chosen>>> {
        let keys = jobs
            .iter()
            .flat_map(|job| [&job.key].into_iter().chain(&job.former_keys));
        let found = self.chosen(&Vec::from_iter(keys.cloned())).await?;

        let mut rest = &found[..];
        let mut earlier = Vec::with_capacity(jobs.len());
        for job in jobs {
            let (own, others) = rest.split_at(job.former_keys.len() + 1);
            rest = others;

            earlier.push(own.iter().find_map(|copy| *copy));
        }
        Ok(earlier)
    }
}
