//! Faulty drivers for the cases of groups, priorities and debouncing.

use std::time::Duration;

use goqueue_core::{Envelope, Priority, driver::Verdict};

use super::{
    Mutant,
    driver::Step::{self, *},
};
use crate::clause::Clause::*;

/// The mutants with faults in groups, priorities and debouncing.
pub const ROUTING_MUTANTS: &[Mutant] = &[
    Mutant {
        name: "gives_a_group_one_place_more",
        cases: &[
            (C13, "a_backlog_delays_another_group_by_its_concurrency"),
            (C13, "jobs_that_become_due_ask_for_a_place"),
            (C13, "workers_and_producers_together_keep_the_concurrency"),
            (C13, "cancelled_and_purged_jobs_free_their_places"),
        ],
        fault: |_, step| {
            change_pushed(step, |job| {
                if let Some(group) = &mut job.group {
                    group.concurrency = group.concurrency.map(|jobs| jobs + 1);
                }
            });
        },
    },
    Mutant {
        name: "takes_the_place_of_a_released_job",
        cases: &[(C13, "a_place_is_only_kept_while_a_job_is_ready_or_running")],
        fault: |_, step| {
            if let Settle(all) = step {
                for one in all {
                    if let Verdict::Release { delay } = &mut one.verdict {
                        *delay += Duration::from_nanos(1);
                    }
                }
            }
        },
    },
    Mutant {
        name: "keeps_the_place_of_a_snoozed_job",
        cases: &[(
            C13,
            "a_snoozed_job_gives_up_its_place_in_a_group_with_a_rate",
        )],
        fault: |_, step| {
            if let Settle(all) = step {
                for one in all {
                    one.lease = one.lease.clone().with_place();
                }
            }
        },
    },
    Mutant {
        name: "takes_the_place_of_a_parked_job",
        cases: &[
            (C13, "a_parked_job_keeps_its_place_until_its_group_is_woken"),
            (C13, "a_held_group_waits_while_the_others_run"),
        ],
        fault: |_, step| {
            if let Settle(all) = step {
                for one in all {
                    one.lease = one.lease.clone().without_place();
                }
            }
        },
    },
    Mutant {
        name: "forgets_the_starts_of_a_group",
        cases: &[(C13, "a_rate_holds_over_all_workers_and_only_for_its_group")],
        fault: |_, step| {
            if let WriteRecords(all) = step {
                all.iter_mut().for_each(|write| write.record = None);
            }
        },
    },
    Mutant {
        name: "starves_low_priorities",
        cases: &[(C13, "priorities_are_served_16_to_4_to_1")],
        fault: |_, step| {
            if let Claim(request) = step {
                request.priority = None;
            }
        },
    },
    Mutant {
        name: "ignores_priorities",
        cases: &[
            (C13, "strict_priorities_are_served_in_order"),
            (C13, "a_job_keeps_its_priority"),
        ],
        fault: |_, step| change_pushed(step, |job| job.priority = Default::default()),
    },
    Mutant {
        name: "ignores_the_priority_of_a_duplicate",
        cases: &[(C13, "an_urgent_duplicate_raises_the_priority")],
        fault: |_, step| {
            change_pushed(step, |job| {
                if job.payload.get().contains("again") {
                    job.priority = Priority::Low;
                }
            });
        },
    },
    Mutant {
        name: "keeps_replaced_jobs",
        cases: &[
            (C11, "payload_and_time_of_a_waiting_job_are_replaced"),
            (C11, "the_last_of_concurrent_replacements_runs_last"),
        ],
        fault: |_, step| {
            if let Push(jobs) = step {
                jobs.iter_mut().for_each(|job| job.unique = None);
            }
        },
    },
    Mutant {
        name: "runs_a_replacement_beside_its_job",
        cases: &[(C11, "one_more_run_follows_a_running_job")],
        fault: |_, step| {
            if let Push(jobs) = step {
                jobs.iter_mut().for_each(|job| job.ordering_key = None);
            }
        },
    },
];

fn change_pushed(step: Step<'_>, change: fn(&mut Envelope)) {
    let Push(jobs) = step else { return };
    for job in jobs {
        let mut envelope = Envelope::decode(&job.body).expect("these cases push envelopes");
        change(&mut envelope);
        job.body = envelope.encode();
    }
}
