//! Reruns, continues or cancels the workflows that conditions select.

use goqueue::workflow::{Repair, RepairPlan};
use goqueue_report::repair::RepairOutcome;

use crate::{
    args::batch::Many,
    confirm::confirm,
    failure::{Failure, Result},
    output::{
        self,
        human::{count, counted, plain, time},
    },
    progress::{Interrupt, Progress},
};

/// How many names of jobs the question lists.
const LISTED: usize = 12;

/// The forms of the verb of an action.
pub(super) struct Verb {
    /// After "would".
    plain: &'static str,
    /// After "this".
    present: &'static str,
    past: &'static str,
    doing: &'static str,
    /// What happens to the jobs.
    jobs: &'static str,
}

pub(super) const RERUN: Verb = Verb {
    plain: "rerun",
    present: "reruns",
    past: "reran",
    doing: "rerunning",
    jobs: "jobs that run again, beside callbacks",
};
pub(super) const CONTINUE: Verb = Verb {
    plain: "continue",
    present: "continues",
    past: "continued",
    doing: "continuing",
    jobs: "dead jobs that run again",
};
pub(super) const CANCEL: Verb = Verb {
    plain: "cancel",
    present: "cancels",
    past: "cancelled",
    doing: "cancelling",
    jobs: "jobs that are cancelled",
};

/// Counts, says what will happen, asks, changes and reports.
pub(super) async fn run(repair: Repair, verb: &Verb, args: &Many) -> Result {
    let repair = args.repair_key.iter().fold(repair, Repair::key);
    let mut plan = repair.plan().await?;

    let planned = RepairOutcome::from(plan.report());
    if !args.output.json || !(args.dry_run || args.confirm.yes) {
        describe(&planned, verb);
    }

    let workflows = counted(planned.left, "workflow");
    if args.dry_run && args.output.json {
        return output::json(&planned);
    } else if args.dry_run {
        report_unchanged(&planned);
        return output::text(&format!("would {} {workflows}\n", verb.plain));
    }

    if planned.left > 0 {
        let what = format!("this {} {workflows}", verb.present);
        confirm(&what, args.confirm.yes)?;
    }
    let applied = apply(&mut plan, verb).await;

    let outcome = RepairOutcome::from(plan.report());
    if args.output.json {
        output::json(&outcome)?;
    } else {
        let workflows = counted(outcome.done, "workflow");
        output::text(&format!("{} {workflows}\n", verb.past))?;
        report_unchanged(&outcome);
    }

    applied.map_err(|failure| {
        failure.help("run the same command again for the rest; it changes no workflow twice")
    })
}

fn describe(outcome: &RepairOutcome, verb: &Verb) {
    if let Some(began_at) = outcome.continued_from {
        say!(
            "note: continuing the repair that began at {} and has changed {}; to start a new one, pass a new `--repair-key`",
            time(began_at),
            counted(outcome.done_before, "workflow")
        );
    }

    let first = outcome.jobs.iter().take(LISTED);
    let names = first.map(|jobs| format!("`{}` ({})", plain(&jobs.name), count(jobs.count)));
    let more = if outcome.jobs.len() > LISTED {
        ", and rarer ones"
    } else {
        ""
    };
    if !outcome.jobs.is_empty() {
        say!("{}: {}{more}", verb.jobs, Vec::from_iter(names).join(", "));
    }
}

fn report_unchanged(outcome: &RepairOutcome) {
    for one in &outcome.unchanged {
        say!("note: {}", one.sentence());
    }
    if outcome.matched == 0 {
        say!("note: no workflow meets the conditions");
    }
}

async fn apply(plan: &mut RepairPlan, verb: &Verb) -> Result {
    let interrupt = Interrupt::listen();
    let mut progress = Progress::new(verb.doing);
    let all = plan.report().left;

    while plan.step().await? {
        progress.at(all - plan.report().left, Some(all));
        if interrupt.is_on() {
            return Err(Failure::new("interrupted"));
        }
    }
    Ok(())
}
