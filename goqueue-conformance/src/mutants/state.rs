//! Faulty drivers for the cases of the state store and the features built on it.

use std::time::Duration;

use goqueue_core::driver::{RecordWrite, Removal, Verdict, WriteCondition};

use super::{
    Mutant,
    driver::Step::{self, *},
    table::change_claimed,
};
use crate::clause::Clause::*;

/// The mutants with faults in the state that processes share.
pub const STATE_MUTANTS: &[Mutant] = &[
    Mutant {
        name: "runs_jobs_now_by_pushing_them_again",
        cases: &[
            (C5, "run_now_changes_only_the_due_time"),
            (C5, "run_now_keeps_the_order_of_a_key"),
        ],
        fault: |memory, step| {
            if let RanNow(queue, ids) = step {
                ids.iter().for_each(|id| memory.push_again(queue, *id));
            }
        },
    },
    Mutant {
        name: "runs_running_jobs_now",
        cases: &[(C5, "run_now_changes_only_the_due_time")],
        fault: |memory, step| match step {
            Claimed(claims) => memory
                .jobs
                .extend(claims.iter().flat_map(|claim| claim.jobs.clone())),
            RanNow(_, ids) => {
                let delay = Duration::ZERO;
                for job in memory.jobs.iter().filter(|job| ids.contains(&job.lease.id)) {
                    memory.settle(&job.lease, Verdict::Release { delay });
                }
            }
            _ => {}
        },
    },
    Mutant {
        name: "ignores_the_conditions_of_writes",
        cases: &[
            (State, "a_write_depends_on_its_condition"),
            (C19, "the_first_outcome_wins"),
            (State, "no_window_has_more_starts_than_the_rate"),
        ],
        fault: |_, step| change_records(step, |write| write.condition = WriteCondition::Always),
    },
    Mutant {
        name: "keeps_records_forever",
        cases: &[(State, "a_record_expires"), (C19, "an_outcome_expires")],
        fault: |_, step| change_records(step, |write| write.expires_in = None),
    },
    Mutant {
        name: "expires_records_early",
        cases: &[
            (State, "no_more_jobs_run_than_the_limit_while_workers_die"),
            (State, "no_window_has_more_starts_than_the_rate"),
        ],
        fault: |_, step| {
            change_records(step, |write| {
                // The expiry is shorter than the gap between the workers' polls. Otherwise the
                // first worker to poll could renew the record for all.
                write.expires_in = write.expires_in.map(|_| Duration::from_millis(1));
            });
        },
    },
    Mutant {
        name: "returns_due_records_to_everybody",
        cases: &[(State, "a_due_record_goes_to_one_caller")],
        fault: |_, step| {
            if let DueRecords(hold) = step {
                *hold = Duration::ZERO;
            }
        },
    },
    Mutant {
        name: "never_wakes_for_a_record",
        cases: &[
            (C17, "each_time_has_one_job"),
            (State, "a_batch_ends_at_its_deadline_and_is_deleted_later"),
            (State, "a_signal_survives_a_crash_of_its_sender"),
            (State, "a_signal_survives_a_crash_of_the_worker"),
        ],
        fault: |_, step| change_records(step, |write| write.wakes_in = None),
    },
    Mutant {
        name: "forgets_records",
        cases: &[
            (C18, "a_paused_queue_starts_no_job"),
            (C18, "a_running_job_is_cancelled"),
            (C19, "a_stored_outcome_is_final"),
            (State, "a_killed_handler_continues_after_its_last_step"),
            (State, "a_patch_changes_a_record_that_is_as_expected"),
        ],
        fault: |_, step| {
            if let ReadRecords(records) = step {
                records.fill(None);
            }
        },
    },
    Mutant {
        name: "does_not_tell_running_jobs_from_missing_ones",
        cases: &[(C18, "a_removed_job_frees_its_keys")],
        fault: |_, step| {
            if let Removed(removed) = step
                && *removed == Removal::Running
            {
                *removed = Removal::Missing;
            }
        },
    },
    Mutant {
        name: "drops_fields_that_it_does_not_know",
        cases: &[(C16, "a_job_that_requires_a_newer_worker_waits_for_it")],
        fault: |_, step| {
            change_claimed(step, |job| {
                let body = String::from_utf8_lossy(&job.body);
                job.body = body.replace("requires", "required").into();
            });
        },
    },
    Mutant {
        name: "loses_changes_of_records",
        cases: &[
            (State, "a_batch_waits_for_the_members_that_members_add"),
            (State, "a_job_runs_once_with_the_outputs_that_it_waited_for"),
        ],
        fault: |_, step| {
            change_records(step, |write| {
                if matches!(write.condition, WriteCondition::Version(_)) {
                    write.record = None;
                }
            });
        },
    },
    Mutant {
        name: "drops_the_batch_of_a_job",
        cases: &[
            (State, "every_end_of_the_last_member_ends_its_batch"),
            (State, "purged_members_end_their_batch"),
            (State, "a_retried_dead_letter_continues_its_workflow"),
            (State, "a_waiting_job_is_in_no_queue"),
        ],
        fault: |_, step| {
            if let Push(jobs) = step {
                for job in jobs {
                    job.body = String::from_utf8_lossy(&job.body)
                        .replace("member_of", "other")
                        .into();
                }
            }
        },
    },
    Mutant {
        name: "reports_every_delivery_as_the_first",
        cases: &[
            (State, "a_redelivered_member_counts_and_runs_once"),
            (C7, "one_bad_job_of_a_bulk_call_dies_alone"),
        ],
        fault: |_, step| change_claimed(step, |job| job.attempt = 1),
    },
];

fn change_records(step: Step<'_>, change: fn(&mut RecordWrite)) {
    if let WriteRecords(writes) = step {
        writes.iter_mut().for_each(change);
    }
}
