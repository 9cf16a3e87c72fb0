//! The safeguards of the core that are switched off: code that only matters in a race or after a
//! fault. Those whose name begins with `result` keep the results of workflows right, and those with
//! `hang` keep a run that hangs from stopping other work. Those with `tenant` are for follow-ups
//! and budgets.

/// The text `on` stands once in the file. With the name in [`SWITCH`](super::SWITCH), `OFF` is true
/// in the text `off`.
pub(super) struct Safeguard {
    pub(super) name: &'static str,
    /// Within `goqueue-core/src`.
    pub(super) file: &'static str,
    pub(super) on: &'static str,
    /// Takes the place of `on`, for which `ON` stands.
    pub(super) off: &'static str,
}

macro_rules! safeguards {
    ($($file:literal { $($name:literal: $on:literal => $off:expr,)* })*) => {
        pub(super) const ALL: &[Safeguard] = &[$($(Safeguard { name: $name, file: $file, on: $on, off: $off },)*)*];
    };
}

/// For a condition, and for a statement.
const NEVER: &str = "!OFF && (ON)";
const ALWAYS: &str = "OFF || (ON)";
const SKIP: &str = "if !OFF { ON }";

safeguards! {
    "context/timeouts.rs" {
        "hang-is-stopped": "None => Self::Silence," => "None if OFF => Self::Never, ON",
    }
    "worker/fetch/slots.rs" {
        "hang-leaves-slots": "settings.queues.len() < 2" => ALWAYS,
    }
    "ending/intention.rs" {
        "intention-is-stored": "!is_wanted" => ALWAYS,
        "repair-leaves-live-jobs": "!self.ends.is_certain && self.queue.can_look_up()" => NEVER,
        "only-removed-jobs-end": "matches!(each.next(), Some(Removal::Removed(_)))" => ALWAYS,
    }
    "ending/purge.rs" {
        "purge-leaves-callbacks": "self.recorded.is_some_and(|at| job.enqueued_at >= at)" => NEVER,
    }
    "ending/replace.rs" {
        "replaced-run-is-noted": "is_running && job.is_debounced" => NEVER,
    }
    "ending/repair.rs" {
        "replace-is-finished": "intention.ends.cause == Cause::Replaced" => NEVER,
    }
    "features/durable/step/index.rs" {
        "steps-are-renewed": "renew_all(store, job, index.names.iter()).await?;" => SKIP,
        "steps-of-vanished-jobs-go": "!exists" => NEVER,
    }
    "features/durable/wait/wake.rs" {
        "wake-is-repeated": "wake_later(queue, &left).await" => "if OFF { Ok(()) } else { ON }",
        "timer-outlasts-run": "=> is_done = false" => "=> is_done &= OFF",
        "signal-is-delivered-late": "deliver_late(queue, sent).await?;" => SKIP,
        "receivers-are-woken-late": "inbox::wake_receiver(queue, &key).await?" => "if OFF { () } else { ON }",
    }
    "features/durable/wait/child.rs" {
        "ended-child-does-not-run": "job.attempt() > 1 || parent.is_repeated" => NEVER,
        "end-of-child-is-repeated": "tries.after(&error, &mut group)" => "(if OFF { None } else { ON })",
    }
    "features/durable/wait/hooks.rs" {
        "dropped-parent-leaves": "!ended.is_empty()" => NEVER,
    }
    "features/durable/wait/family.rs" {
        "vanished-child-ends-call": "end(queue, waiter, child, failure).await?;" => SKIP,
    }
    "features/batches/batch/running/member.rs" {
        "surplus-copy-is-dropped": "chosen.token != copy.token" => NEVER,
    }
    "features/batches/batch/running/decision.rs" {
        "ended-member-does-not-run": "(Mark::Succeeded, _) =>" => "(Mark::Succeeded, _) if !OFF =>",
        "cancelled-member-does-not-run": "self.cancels(role)" => NEVER,
        "released-jobs-are-pushed-again": "caller.repairs || is_new(at)" => "(caller.repairs && !OFF) || is_new(at)",
    }
    "features/batches/batch/running/advance.rs" {
        "failed-push-sets-timer": "self.check_at(self.now().await? + PUSH_AGAIN).await?;\n                    break;" => "if OFF { break; } ON",
    }
    "features/batches/batch/creation/parts.rs" {
        "result-counts-parts-once": "self.drop_parts(&head, &Vec::from_iter(dropped)).await?;" => SKIP,
    }
    "features/batches/batch/running/push.rs" {
        "result-awaits-keys": "(_, None) => Next::Wait," => "(_, None) if OFF => Next::Nothing, ON",
    }
    "features/batches/batch/running/packed_end.rs" {
        "result-frees-key": "shared.run_in_place(&queue, job).await;" => SKIP,
    }
    "features/status/follow_up.rs" {
        "tenant-death-is-followed": "self.enqueue(shared, &mut group).await;" => SKIP,
        "tenant-death-is-kept": "may_have_died && self.of(job.envelope()).is_some()" => NEVER,
    }
    "features/flow/limit/budget/record.rs" {
        "tenant-keeps-to-budget": "self.room_for(units).is_none()" => ALWAYS,
    }
    "features/durable/once/mod.rs" {
        "result-keeps-receipts": "self.envelope().own_restarts()" => "if OFF { self.envelope().restarts } else { ON }",
    }
    "features/batches/batch/running/recorder.rs" {
        "repeated-record-repairs": "tries.has_failed()" => NEVER,
    }
    "features/batches/batch/creation/create.rs" {
        "worker-takes-over-creation": "steps[1].push(write);" => SKIP,
        "failed-creation-is-withdrawn": "guard.0.take_if(|_| is_handled);" => "guard.0.take_if(|_| is_handled || OFF);",
        "late-workflow-does-not-start": "!head.is_unstarted()" => ALWAYS,
    }
    "features/batches/batch/end/cancel.rs" {
        "worker-takes-over-cancel": "self.check_at(now + CANCEL_WAIT).await?;" => SKIP,
        "early-cancel-is-stored": "start.is_some() || may_come" => NEVER,
    }
    "features/batches/batch/end/phase.rs" {
        "head-outlasts-leases": "age < KEEP_RESERVED" => NEVER,
    }
    "features/batches/batch/end/waits.rs" {
        "pause-stops-deadline": "is_paused || head.was_paused" => NEVER,
    }
}
