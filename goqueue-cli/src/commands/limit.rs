//! `goqueue limit …`

use std::{collections::BTreeSet, time::Duration};

use goqueue::{Queue, QueueName, config::MAX_HOLD, driver::Finding};
use goqueue_report::{can_page, limits::Limits, quick_counts};

use crate::{
    args::{
        Output,
        limit::{Limit, Set},
    },
    backend::{Backend, nearest},
    failure::{Failure, Result},
    output::{
        self,
        human::{age, count, plain, time},
        table::Table,
    },
};

pub(super) async fn run(backend: &Backend, command: Limit) -> Result {
    let queue = backend.queue();
    match command {
        Limit::List(output) => list(queue, output).await,
        Limit::Set(args) => set(queue, args).await,
        Limit::Reset {
            name,
            group: Some(group),
        } => {
            let key = plain(&group);
            if !queue.reset_budget(&name, &group).await? {
                let problem = format!("group `{key}` has no budget of its own in limit `{name}`");
                return Err(Failure::new(problem));
            }
            output::text(&format!(
                "reset the budget of group `{key}` in limit `{name}`\n"
            ))
        }
        Limit::Reset { name, group: None } => {
            if !queue.reset_limit(&name).await? {
                let failure = Failure::new(format!("no limit `{name}` was set at run time"));
                return Err(failure.help("`goqueue limit list` shows where each limit comes from"));
            }
            output::text(&format!("reset limit `{name}`\n"))
        }
        Limit::Hold { name, duration } => hold(queue, &name, duration).await,
        Limit::Resume { name } => {
            queue.resume_limit(&name).await?;
            output::text(&format!("resumed limit `{name}`\n"))
        }
    }
}

async fn hold(queue: &Queue, name: &str, duration: Duration) -> Result {
    let end = async || -> Result<Option<u64>> {
        let mut limits = queue.limits().await?.into_iter();
        Ok(limits
            .find(|info| info.name == name)
            .and_then(|info| info.held_until))
    };

    let before = end().await?;
    queue.hold_limit(name, duration).await?;
    if let Some(until) = before
        && end().await? == before
    {
        say!("note: a hold is never shortened; `goqueue limit resume` ends it");
        return output::text(&format!(
            "limit `{name}` is already held until {}\n",
            time(until)
        ));
    }

    if duration > MAX_HOLD {
        say!("note: a hold lasts at most {}", age(MAX_HOLD));
    }
    output::text(&format!(
        "holding limit `{name}` for {}\n",
        age(duration.min(MAX_HOLD))
    ))
}

async fn list(queue: &Queue, output: Output) -> Result {
    let all = Limits::read(queue).await?;
    if output.json {
        return output::json(&all);
    }

    if all.limits.is_empty() {
        say!("note: no limit is configured or set");
    }

    // Most limits have no units, so the column only appears if one has.
    let has_units = all
        .limits
        .iter()
        .any(|limit| limit.units.is_some() || limit.budget.is_some());
    let mut head = vec!["NAME", ">PERMITS", ">STARTS"];
    head.extend(has_units.then_some(">UNITS"));
    head.extend(["FROM", "STATE", "QUEUES"]);

    let mut table = Table::new(&head);
    let mut holders = Table::new(&["NAME", ">PERMITS", "UNTIL", ">PROCESS", "HOST"]);
    for limit in &all.limits {
        let used_of = |used: u64, rate: &Option<String>| match rate {
            Some(rate) => format!("{used} of {rate}"),
            None => "-".into(),
        };
        let permits = match limit.concurrency {
            Some(most) => format!("{} of {most}", limit.permits),
            None => limit.permits.to_string(),
        };
        let starts = used_of(limit.starts.into(), &limit.rate);
        let units = match &limit.budget {
            Some(budget) => format!("{budget} for each group"),
            None => used_of(limit.units_used, &limit.units),
        };
        let from = if limit.set_at_run_time {
            "set"
        } else {
            "config"
        };
        let (state, queues) = (limit.state(), limit.queues.join(", "));

        let mut row = vec![limit.name.as_str(), &permits, &starts];
        row.extend(has_units.then_some(units.as_str()));
        row.extend([from, &state, &queues]);
        table.plain_row(&row);

        for holder in &limit.holders {
            let permits = holder.permits.to_string();
            let process = holder.process.to_string();
            holders.plain_row(&[
                &limit.name,
                &permits,
                &time(holder.until),
                &process,
                &holder.host,
            ]);
        }
    }

    table.print()?;
    note_uncounted(queue, &all).await;

    if all.limits.iter().all(|limit| limit.holders.is_empty()) {
        return Ok(());
    }

    output::text("\n")?;
    holders.print()
}

/// Says so if the queues of a limit run more jobs than its permits explain.
async fn note_uncounted(queue: &Queue, all: &Limits) {
    // SQS counts a job that waits for a retry as running.
    if !can_page(queue) {
        return;
    }

    for limit in &all.limits {
        let Some(concurrency) = limit.concurrency else {
            continue;
        };
        let names = Vec::from_iter(limit.queues.iter().flat_map(QueueName::new));
        let counts = quick_counts(queue, &names).await.unwrap_or_default();

        // Each permit may stand for two jobs: one that runs, and the one before it, which still
        // counts as running until it is settled.
        let running: u64 = counts.iter().map(|one| one.line.running).sum();
        if running > u64::from(concurrency) + u64::from(limit.permits) {
            say!(
                "note: {running} jobs are running under limit `{}`; those that started before it was set are not counted",
                limit.name
            );
        }
    }
}

async fn set(queue: &Queue, args: Set) -> Result {
    let name = &args.name;
    if let (Some(group), Some(budget)) = (&args.group, args.budget) {
        queue.set_budget(name, group, budget).await?;
        let used = count(queue.budget(name, group).await?.used);
        return output::text(&format!(
            "set the budget of group `{}` in limit `{name}` to {budget}; it has used {used}\n",
            plain(group)
        ));
    }

    let known = queue
        .limits()
        .await?
        .into_iter()
        .find(|info| info.name == *name);
    let before = known.map(|info| info.limit).unwrap_or_default();

    let mut limit = before.clone();
    if !args.queues.is_empty() {
        limit.queues = args.queues.into_iter().map(String::from).collect();
    } else if limit.queues.is_empty() {
        let failure = Failure::new(format!("there is no limit `{name}`"));
        return Err(
            failure.help("add `--queues` to create it; `goqueue limit list` lists all limits")
        );
    }
    limit.concurrency = args
        .concurrency
        .or(limit.concurrency)
        .filter(|_| !args.no_concurrency);
    limit.rate = args.rate.or(limit.rate).filter(|_| !args.no_rate);
    limit.budget = args.budget.or(limit.budget);
    // Without a value the present units stay, and configured ones follow the configuration.
    limit.units = args.units;

    queue.set_limit(name, limit.clone()).await?;

    // The limit is set, even if the queues cannot be listed.
    if let Ok(known) = known_queues(queue).await {
        for warning in unknown_queues(name, &limit, &known) {
            say!("warning: {warning}");
        }
    }

    let is_new = before.concurrency.is_none() || before.queues != limit.queues;
    if limit.concurrency.is_some() && is_new {
        say!("note: jobs that are already running are not counted, so more may run until they end");
    }

    let numbers = [
        limit.concurrency.map(|jobs| format!("concurrency {jobs}")),
        limit.rate.map(|rate| format!("rate {rate}")),
        limit
            .units
            .or(before.units)
            .map(|units| format!("units {units}")),
        limit.budget.map(|budget| format!("budget {budget}")),
    ];
    let numbers = Vec::from_iter(numbers.into_iter().flatten()).join(" and ");
    output::text(&format!(
        "set limit `{name}` to {numbers} for {}\n",
        limit.queues.join(", ")
    ))
}

/// Returns the queues that have held a job, or that a running worker serves.
async fn known_queues(queue: &Queue) -> goqueue::Result<BTreeSet<String>> {
    let served = queue
        .fleet()
        .await?
        .workers
        .into_iter()
        .flat_map(|worker| worker.queues);
    let used = queue.inspect()?.queues().await?;
    Ok(served.chain(used).map(String::from).collect())
}

/// Returns a warning for each queue of a limit that may be misspelled.
fn unknown_queues(
    name: &str,
    limit: &goqueue::limit::Limit,
    known: &BTreeSet<String>,
) -> Vec<String> {
    let known = Vec::from_iter(known.iter().map(String::as_str));
    let unknown = limit
        .queues
        .iter()
        .filter(|queue| !known.contains(&queue.as_str()));

    let warn = |queue: &String| {
        let guess = nearest(queue, &known).map(|near| format!("; did you mean `{near}`?"));
        format!(
            "limit `{name}` names the unknown queue `{queue}`, which has never had a job and has no worker{}",
            guess.unwrap_or_default()
        )
    };
    unknown.map(warn).collect()
}

/// Checks the queues of all limits. Returns nothing if there are no limits.
pub(super) async fn diagnose(queue: &Queue) -> Vec<Finding> {
    const CHECK: &str = "limits";

    let check = async {
        let limits = queue.limits().await?;
        if limits.is_empty() {
            return Ok(Vec::new());
        }

        let known = known_queues(queue).await?;
        let warnings = limits
            .iter()
            .flat_map(|info| unknown_queues(&info.name, &info.limit, &known));
        let fix = "if the name is wrong, correct it with `goqueue limit set NAME --queues …` or in the configuration";
        let mut findings =
            Vec::from_iter(warnings.map(|found| Finding::warning(CHECK, found, fix)));
        if findings.is_empty() {
            findings.push(Finding::good(CHECK, "all their queues are in use"));
        }
        Ok(findings)
    };

    let checked: goqueue::Result<_> = check.await;
    match checked {
        Ok(findings) => findings,
        Err(goqueue::Error::Unsupported { .. }) => Vec::new(),
        Err(error) => vec![Finding::unknown(
            CHECK,
            error.to_string(),
            "run `goqueue limit list`",
        )],
    }
}
