//! Checks of permissions, as far as possible without changing a message.

use std::collections::BTreeMap;

use aws_sdk_sqs::{Client, config::http::HttpResponse, error::SdkError};
use futures_util::{StreamExt, stream};
use goqueue_core::driver::Finding;

use super::queues::{AT_ONCE, Survey, Wanted};
use crate::{
    error::{Fault, Meaning},
    permission::{ATTRIBUTES, CallError, DELETE, HIDE, LIST, SEND},
};

const CHECK: &str = "permissions";

/// The refused actions, each with the error.
#[derive(Debug, Default)]
pub(super) struct Refused(BTreeMap<&'static str, String>);

impl Refused {
    pub(super) fn note(&mut self, action: &'static str, fault: &Fault) {
        if fault.meaning == Meaning::Denied {
            self.0.insert(action, fault.text().to_owned());
        }
    }

    pub(super) fn has(&self, action: &str) -> bool {
        self.0.contains_key(action)
    }
}

/// Tests each queue, since a policy may cover only some of them.
pub(super) async fn check(client: &Client, survey: &mut Survey, wanted: &Wanted<'_>) -> Finding {
    let refused = &mut survey.refused;
    let queues = survey.pairs.iter().flatten();
    let urls = queues.filter_map(|queue| queue.url.as_deref());
    let probes = Vec::from_iter(urls.map(|url| probe(client, url)));
    if probes.is_empty() {
        return permissions(refused, "not tested, since there is no queue", wanted);
    }

    let faults = stream::iter(probes).buffered(AT_ONCE).concat().await;
    for fault in faults {
        refused.note(fault.operation, &fault);
    }

    permissions(
        refused,
        "none refused; not tested: `sqs:ReceiveMessage`",
        wanted,
    )
}

/// Sends empty batches. If the permission exists, the service rejects them for being empty.
async fn probe(client: &Client, url: &str) -> Vec<Fault> {
    let call = client.send_message_batch().queue_url(url);
    let send = fault_of(call.set_entries(Some(Vec::new())).send().await);

    let call = client.delete_message_batch().queue_url(url);
    let delete = fault_of(call.set_entries(Some(Vec::new())).send().await);

    let call = client.change_message_visibility_batch().queue_url(url);
    let hide = fault_of(call.set_entries(Some(Vec::new())).send().await);

    let on_sqs = url.rsplit('/').next().unwrap_or(url);
    let faults = [send, delete, hide].into_iter().flatten();
    faults.map(|fault| fault.on_queue(on_sqs)).collect()
}

fn fault_of<T, E: CallError>(result: Result<T, SdkError<E, HttpResponse>>) -> Option<Fault> {
    Some(Fault::of(E::PERMISSION, &result.err()?))
}

/// Returns the action with the resource on which a policy has to allow it.
fn grant(action: &str, wanted: &Wanted<'_>) -> String {
    // IAM cannot limit a listing to some queues.
    if action == LIST {
        return format!("`{action}` on `*`");
    }

    let region = wanted.region;
    let prefix = &wanted.settings.names.prefix;
    format!("`{action}` on `arn:aws:sqs:{region}:ACCOUNT:{prefix}*`")
}

fn permissions(Refused(refused): &Refused, good: &str, wanted: &Wanted<'_>) -> Finding {
    let Some(error) = refused.values().next() else {
        return Finding::good(CHECK, good);
    };

    let actions: Vec<_> = refused.keys().map(|action| format!("`{action}`")).collect();
    let actions = actions.join(", ");
    let found = format!("refused: {actions} ({error})");
    let grants = Vec::from_iter(refused.keys().map(|action| grant(action, wanted))).join(", ");
    let fix = format!("allow {grants} in the policy of the user or role");

    let is_refused = |action| refused.contains_key(action);
    if refused
        .keys()
        .all(|action| [LIST, ATTRIBUTES].contains(action))
    {
        let fix = format!("{fix}: without it, not all problems of the queues are found");
        return Finding::warning(CHECK, found, fix);
    }

    if is_refused(DELETE) && is_refused(HIDE) && !is_refused(SEND) {
        return Finding::warning(
            CHECK,
            found,
            format!("{fix}, unless this host only enqueues"),
        );
    }

    Finding::problem(CHECK, found, fix)
}
