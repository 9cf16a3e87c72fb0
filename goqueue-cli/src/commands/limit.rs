//! `goqueue limit …`

use goqueue::{Queue, web::report::limits::Limits};

use crate::{
    args::{
        Output,
        limit::{Limit, Set},
    },
    backend::Backend,
    failure::{Failure, Result},
    output::{
        self,
        human::{age, time},
        table::Table,
    },
};

pub(super) async fn run(backend: &Backend, command: Limit) -> Result {
    let done = on_queue(backend.queue(), command).await;
    done.map_err(|failure| {
        failure.instead("set `state.url` to the URL of a Redis server or an SQL database")
    })
}

async fn on_queue(queue: &Queue, command: Limit) -> Result {
    match command {
        Limit::List(output) => list(queue, output).await,
        Limit::Set(args) => set(queue, args).await,
        Limit::Reset { name } => {
            if !queue.reset_limit(&name).await? {
                let failure = Failure::new(format!("no limit `{name}` was set at run time"));
                return Err(failure.help("`goqueue limit list` shows where each limit comes from"));
            }
            output::text(&format!("reset limit `{name}`\n"))
        }
        Limit::Hold { name, duration } => {
            queue.hold_limit(&name, duration).await?;
            output::text(&format!("holding limit `{name}` for {}\n", age(duration)))
        }
        Limit::Resume { name } => {
            queue.resume_limit(&name).await?;
            output::text(&format!("resumed limit `{name}`\n"))
        }
    }
}

async fn list(queue: &Queue, output: Output) -> Result {
    let all = Limits::read(queue).await?;
    if output.json {
        return output::json(&all);
    }
    if all.limits.is_empty() {
        say!("note: no limit is configured or set");
    }
    let mut table = Table::new(&["NAME", ">PERMITS", ">STARTS", "FROM", "STATE", "QUEUES"]);
    let mut holders = Table::new(&["NAME", ">PERMITS", "UNTIL", ">PROCESS", "HOST"]);
    for limit in &all.limits {
        let (permits, starts) = (limit.permits, limit.starts);
        table.plain_row(&[
            &limit.name,
            &limit
                .concurrency
                .map_or(permits.to_string(), |most| format!("{permits} of {most}")),
            &limit
                .rate
                .as_ref()
                .map_or("-".into(), |rate| format!("{starts} of {rate}")),
            if limit.set_at_run_time {
                "set"
            } else {
                "config"
            },
            &limit.state(),
            &limit.queues.join(", "),
        ]);
        for holder in &limit.holders {
            let (permits, process) = (holder.permits.to_string(), holder.process.to_string());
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
    if all.limits.iter().all(|limit| limit.holders.is_empty()) {
        return Ok(());
    }
    output::text("\n")?;
    holders.print()
}

async fn set(queue: &Queue, args: Set) -> Result {
    let name = &args.name;
    let known = queue
        .limits()
        .await?
        .into_iter()
        .find(|info| info.name == *name);
    let mut limit = known.map(|info| info.limit).unwrap_or_default();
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
    queue.set_limit(name, limit.clone()).await?;
    let numbers = [
        limit.concurrency.map(|jobs| format!("concurrency {jobs}")),
        limit.rate.map(|rate| format!("rate {rate}")),
    ];
    let numbers = Vec::from_iter(numbers.into_iter().flatten()).join(" and ");
    output::text(&format!(
        "set limit `{name}` to {numbers} for {}\n",
        limit.queues.join(", ")
    ))
}
