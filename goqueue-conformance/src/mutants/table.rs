//! Faulty drivers for the cases of the basic queue operations.

use std::{collections::HashSet, time::Duration};

use goqueue_core::{
    QueueName,
    driver::{self, LeaseOutcome, NewJob, PushOutcome, Reserved, Selection, Verdict},
};

use super::{
    Mutant,
    driver::Step::{self, *},
};
use crate::clause::Clause::*;

/// The password that a mutant leaks.
pub(super) const PASSWORD: &str = "swordfish";

/// The size of a packet in bytes, for the mutant that loses larger ones.
const PACKET: usize = 4 * 1024 * 1024;

/// All mutants.
pub const MUTANTS: &[Mutant] = &[
    // Lost jobs
    Mutant {
        name: "acks_on_delivery",
        cases: &[(C1, "a_crashed_worker_loses_nothing")],
        fault: |memory, step| match step {
            Claimed(claims) => jobs(claims).for_each(|job| memory.settle(&job.lease, Verdict::Ack)),
            Extended(outcomes) | Settled(outcomes) => outcomes.fill(LeaseOutcome::Done),
            _ => {}
        },
    },
    Mutant {
        name: "acks_released_jobs",
        cases: &[(C1, "a_released_job_is_redelivered")],
        fault: |_, step| {
            change_verdicts(step, |verdict| {
                if let Verdict::Release { .. } = verdict {
                    *verdict = Verdict::Ack;
                }
            });
        },
    },
    Mutant {
        name: "truncates_bodies_at_zero_bytes",
        cases: &[(C1, "bodies_are_delivered_unchanged")],
        fault: |_, step| {
            change_jobs(step, |job| {
                let end = job.body.iter().position(|byte| *byte == 0);
                job.body.truncate(end.unwrap_or(job.body.len()));
            });
        },
    },
    Mutant {
        name: "loses_every_hundredth_job",
        cases: &[(C12, "thousands_are_stored_in_order")],
        fault: |_, step| {
            if let Push(jobs) = step {
                for job in jobs.iter_mut().skip(99).step_by(100) {
                    job.queue = QueueName::new("lost").expect("a valid name");
                }
            }
        },
    },
    Mutant {
        name: "reports_success_without_a_connection",
        cases: &[(C14, "an_unreachable_backend_is_an_error")],
        fault: |memory, step| {
            if let Pushed(outcomes @ Err(_)) = step {
                *outcomes = Ok(memory.ids.iter().map(|_| PushOutcome::Stored).collect());
            }
        },
    },
    Mutant {
        name: "loses_large_packets",
        cases: &[(C12, "many_long_errors_are_settled_together")],
        fault: |_, step| {
            if let Settle(settlements) = step {
                let errors = settlements.iter().map(|one| match &one.verdict {
                    Verdict::Retry { error, .. } => error.len(),
                    _ => 0,
                });
                if errors.sum::<usize>() > PACKET {
                    settlements.clear();
                }
            }
        },
    },
    // Leases
    Mutant {
        name: "accepts_stale_leases",
        cases: &[(C2, "a_stale_ack_changes_nothing")],
        fault: |memory, step| match step {
            Claimed(claims) => memory
                .leases
                .extend(jobs(claims).map(|job| (job.lease.id, job.lease.clone()))),
            Settle(settlements) => {
                for one in settlements {
                    one.lease = memory.leases[&one.lease.id].clone();
                }
            }
            _ => {}
        },
    },
    Mutant {
        name: "returns_outcomes_by_job",
        cases: &[(C2, "a_stale_lease_next_to_the_current_one_is_lost")],
        fault: |memory, step| {
            if let Settled(outcomes) = step {
                let results = memory.ids.iter().zip(outcomes.iter());
                let done: HashSet<_> = results
                    .filter(|(_, outcome)| **outcome == LeaseOutcome::Done)
                    .map(|(id, _)| id)
                    .collect();

                for (id, outcome) in memory.ids.iter().zip(outcomes) {
                    if done.contains(id) {
                        *outcome = LeaseOutcome::Done;
                    }
                }
            }
        },
    },
    Mutant {
        name: "delivers_jobs_twice",
        cases: &[(C2, "two_clients_never_lease_the_same_job")],
        fault: |memory, step| {
            if let Claimed(claims) = step {
                let delivered: Vec<_> = jobs(claims).map(|job| job.clone()).collect();
                if delivered.is_empty() {
                    claims[0].jobs.extend(memory.jobs.pop());
                }
                memory.jobs.extend(delivered);
            }
        },
    },
    Mutant {
        name: "does_not_extend_leases",
        cases: &[
            (C2, "an_extended_lease_holds"),
            (C8, "a_job_longer_than_its_lease_runs_once"),
        ],
        fault: |memory, step| match step {
            Extend(leases, _) => leases.clear(),
            Extended(outcomes) => *outcomes = vec![LeaseOutcome::Done; memory.ids.len()],
            _ => {}
        },
    },
    Mutant {
        name: "overflows_on_long_extensions",
        cases: &[(C8, "an_endless_extension_is_accepted_or_refused")],
        fault: |memory, step| {
            if let Extend(leases, by) = step
                && u64::try_from(by.as_millis()).is_err()
            {
                let delay = Duration::ZERO;
                for lease in leases {
                    memory.settle(lease, Verdict::Release { delay });
                }
            }
        },
    },
    // Attempts
    Mutant {
        name: "counts_failures_instead_of_deliveries",
        cases: &[(C3, "attempts_survive_lost_leases")],
        fault: |memory, step| match step {
            Claimed(claims) => {
                for job in jobs(claims) {
                    job.attempt = 1 + memory.counts.get(&job.lease.id).unwrap_or(&0);
                }
            }
            Settle(settlements) => {
                let failed = |verdict: &Verdict| matches!(verdict, Verdict::Retry { .. });
                for one in settlements.iter().filter(|one| failed(&one.verdict)) {
                    *memory.counts.entry(one.lease.id).or_default() += 1;
                }
            }
            _ => {}
        },
    },
    Mutant {
        name: "counts_failures_as_lost_workers",
        cases: &[(C3, "lost_deliveries_are_distinguished_from_failures")],
        fault: |_, step| change_claimed(step, |job| job.lost = job.attempt - 1),
    },
    Mutant {
        name: "counts_lost_workers_as_failures",
        cases: &[
            (C3, "a_lost_worker_is_not_a_failure"),
            (C3, "only_the_job_that_kills_workers_is_dead_lettered"),
            (C3, "suspects_run_one_at_a_time"),
        ],
        fault: |_, step| change_claimed(step, |job| job.lost = 0),
    },
    Mutant {
        name: "counts_released_attempts",
        cases: &[
            (C7, "an_unknown_job_waits_for_a_worker_with_its_handler"),
            (C9, "unfinished_jobs_are_released_after_the_grace_period"),
        ],
        fault: |memory, step| match step {
            Claimed(claims) => {
                for job in jobs(claims) {
                    job.attempt += memory.counts.get(&job.lease.id).unwrap_or(&0);
                }
            }
            Settle(settlements) => {
                let is_released = |verdict: &Verdict| matches!(verdict, Verdict::Release { .. });
                for one in settlements.iter().filter(|one| is_released(&one.verdict)) {
                    *memory.counts.entry(one.lease.id).or_default() += 1;
                }
            }
            _ => {}
        },
    },
    Mutant {
        name: "keeps_attempts_of_requeued_jobs",
        cases: &[(C3, "a_requeued_job_starts_over")],
        fault: |memory, step| {
            if let Claimed(claims) = step {
                for job in jobs(claims) {
                    let count = memory.counts.entry(job.lease.id).or_default();
                    *count += 1;
                    job.attempt = *count;
                }
            }
        },
    },
    // Time
    Mutant {
        name: "ignores_retry_delays",
        cases: &[(C4, "exponential_retry_delays_are_exact")],
        fault: |_, step| {
            change_verdicts(step, |verdict| {
                if let Verdict::Retry { delay, .. } = verdict {
                    *delay = Duration::ZERO;
                }
            });
        },
    },
    Mutant {
        name: "triples_release_delays",
        cases: &[(C1, "random_histories_match_the_model")],
        fault: |_, step| {
            change_verdicts(step, |verdict| {
                if let Verdict::Release { delay } = verdict {
                    *delay *= 3;
                }
            });
        },
    },
    Mutant {
        name: "shortens_delays_by_a_tenth",
        cases: &[(C5, "a_delayed_job_is_never_early")],
        fault: |_, step| change_jobs(step, |job| job.delay = job.delay * 9 / 10),
    },
    Mutant {
        name: "rounds_delays_down",
        cases: &[(C5, "the_shortest_delay_is_rounded_up")],
        fault: |_, step| {
            change_jobs(step, |job| {
                job.delay = Duration::from_millis(job.delay.as_millis() as u64 / 10 * 10);
            });
        },
    },
    // Claims and wake-ups
    Mutant {
        name: "asks_for_the_next_claim_too_early",
        cases: &[(C5, "an_idle_worker_does_not_spin")],
        fault: |_, step| {
            change_claims(step, |claim| claim.next = Some(Duration::from_millis(100)));
        },
    },
    Mutant {
        name: "forgets_when_the_next_job_is_due",
        cases: &[
            (C5, "a_waiting_reservation_gets_a_job_when_it_is_due"),
            (C5, "a_waiting_reservation_gets_a_job_whose_lease_ends"),
        ],
        fault: |_, step| change_claims(step, |claim| claim.next = None),
    },
    Mutant {
        name: "never_wakes_reservations",
        cases: &[(C5, "a_waiting_reservation_gets_a_new_job_at_once")],
        fault: |_, step| {
            if let Wake(are_woken) = step {
                *are_woken = false;
            }
        },
    },
    Mutant {
        name: "reports_queues_as_empty_too_early",
        cases: &[(C13, "queues_get_their_shares")],
        fault: |_, step| change_claims(step, |claim| claim.has_more = false),
    },
    Mutant {
        name: "claims_more_than_the_share",
        cases: &[(C13, "queues_get_their_shares")],
        fault: |_, step| {
            if let Claim(request) = step {
                request.queues.iter_mut().for_each(|queue| queue.share += 1);
            }
        },
    },
    Mutant {
        name: "claims_from_one_queue_only",
        cases: &[(C13, "full_queues_are_served_by_weight")],
        fault: |_, step| {
            if let Claim(request) = step {
                for queue in &mut request.queues {
                    queue.queue = QueueName::new("critical").expect("a valid name");
                }
            }
        },
    },
    Mutant {
        name: "does_not_return_leased_pushes",
        cases: &[(C1, "a_job_pushed_while_a_wait_ends_is_not_lost")],
        fault: |_, step| {
            if let PushedLeased(job) = step {
                *job = None;
            }
        },
    },
    // Order
    Mutant {
        name: "leases_pushed_jobs_before_earlier_ones",
        cases: &[(C10, "a_leased_push_does_not_overtake")],
        fault: |_, step| {
            if let PushLeased(limit) = step {
                *limit = usize::MAX;
            }
        },
    },
    Mutant {
        name: "stores_batches_in_reverse",
        cases: &[(C10, "a_queue_is_first_in_first_out")],
        fault: |_, step| {
            if let Push(jobs) = step {
                jobs.reverse();
            }
        },
    },
    Mutant {
        name: "returns_push_outcomes_in_reverse",
        cases: &[(C11, "duplicates_within_a_batch_are_found")],
        fault: |_, step| {
            if let Pushed(Ok(outcomes)) = step {
                outcomes.reverse();
            }
        },
    },
    // Keys
    Mutant {
        name: "ignores_ordering_keys",
        cases: &[(C10, "jobs_of_a_key_run_one_at_a_time_in_order")],
        fault: |_, step| change_jobs(step, |job| job.ordering_key = None),
    },
    Mutant {
        name: "ignores_unique_keys",
        cases: &[(C11, "a_key_is_taken_in_every_state")],
        fault: |_, step| change_jobs(step, |job| job.unique = None),
    },
    Mutant {
        name: "never_frees_unique_keys",
        cases: &[(C11, "a_done_job_frees_its_key")],
        fault: |_, step| {
            change_jobs(step, |job| {
                if let Some(unique) = &mut job.unique {
                    unique.hold = Duration::MAX;
                }
            });
        },
    },
    Mutant {
        name: "returns_the_wrong_duplicate",
        cases: &[(C11, "a_duplicate_returns_the_existing_job")],
        fault: |memory, step| {
            if let Pushed(Ok(outcomes)) = step {
                for (id, outcome) in memory.ids.iter().zip(outcomes) {
                    if let PushOutcome::Duplicate(of) = outcome {
                        *of = *id;
                    }
                }
            }
        },
    },
    // Dead letters and errors
    Mutant {
        name: "acks_dead_jobs",
        cases: &[(C6, "an_exhausted_job_becomes_a_dead_letter")],
        fault: |_, step| {
            change_verdicts(step, |verdict| {
                if let Verdict::Dead { .. } = verdict {
                    *verdict = Verdict::Ack;
                }
            });
        },
    },
    Mutant {
        name: "truncates_dead_letters",
        cases: &[(C6, "a_dead_letter_keeps_everything")],
        fault: |_, step| {
            if let ListedDead(letters) = step {
                letters
                    .iter_mut()
                    .for_each(|letter| letter.body.truncate(16));
            }
        },
    },
    Mutant {
        name: "lists_only_ten_dead_letters",
        cases: &[(C6, "dead_letters_with_the_same_key_are_all_listed")],
        fault: |_, step| {
            if let ListedDead(letters) = step {
                letters.truncate(10);
            }
        },
    },
    Mutant {
        name: "always_lists_the_oldest_first",
        cases: &[(C6, "the_newest_dead_letters_can_be_listed_first")],
        fault: |_, step| {
            if let ListedDead(letters) = step {
                letters.sort_unstable_by_key(|letter| letter.id);
            }
        },
    },
    Mutant {
        name: "copies_requeued_jobs",
        cases: &[(C6, "requeueing_twice_moves_once")],
        fault: |memory, step| {
            if let RequeueDead(queue, Selection::Ids(ids)) = step {
                memory.push(NewJob {
                    id: ids[0],
                    queue: queue.clone(),
                    body: "copy".into(),
                    delay: Duration::ZERO,
                    ordering_key: None,
                    unique: None,
                });
            }
        },
    },
    Mutant {
        name: "does_not_store_errors",
        cases: &[(C7, "the_last_error_is_stored_with_the_job")],
        fault: |_, step| {
            change_verdicts(step, |verdict| {
                if let Verdict::Retry { error, .. } = verdict {
                    error.clear();
                }
            });
        },
    },
    Mutant {
        name: "shows_its_password",
        cases: &[(C15, "debug_output_contains_no_secret")],
        fault: |_, step| {
            if let Debug(text) = step {
                text.push_str(PASSWORD);
            }
        },
    },
];

/// Returns the jobs of all claims.
fn jobs(claims: &mut [driver::Claim]) -> impl Iterator<Item = &mut Reserved> {
    claims.iter_mut().flat_map(|claim| &mut claim.jobs)
}

fn change_jobs(step: Step<'_>, change: fn(&mut NewJob)) {
    if let Push(jobs) = step {
        jobs.iter_mut().for_each(change);
    }
}

fn change_claims(step: Step<'_>, change: fn(&mut driver::Claim)) {
    if let Claimed(claims) = step {
        claims.iter_mut().for_each(change);
    }
}

pub(super) fn change_claimed(step: Step<'_>, change: fn(&mut Reserved)) {
    if let Claimed(claims) = step {
        jobs(claims).for_each(change);
    }
}

fn change_verdicts(step: Step<'_>, change: fn(&mut Verdict)) {
    if let Settle(settlements) = step {
        settlements
            .iter_mut()
            .for_each(|one| change(&mut one.verdict));
    }
}
