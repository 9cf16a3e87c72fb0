//! The message log: topics, messages, groups, dead letters, offsets and leases.

mod dead;
mod groups;
mod json;
mod leases;
mod messages;
mod offsets;
mod publish;
mod tail;
mod topics;

use goqueue::log::{Log, LogAdmin, TopicName};

use crate::{
    args::{
        Global,
        log::{Dead, Groups, Leases, Log as Args, Offsets},
    },
    backend::{self, Guess},
    failure::{Failure, Result},
};

pub(super) async fn run(global: &Global, args: Args) -> Result {
    let log = connect(global).await?;
    let done = on_log(&log, args).await;
    // The command has ended, so an error changes nothing.
    let _ = log.close().await;
    done
}

async fn connect(global: &Global) -> Result<Log> {
    let log = Log::connect(&backend::with_explicit_driver(backend::config(global)?)).await;
    let log = log.map_err(|error| {
        Failure::from(error).instead(
            "the message log needs MySQL: pass `--driver mysql://…`; for the queues of this backend, use \
             `goqueue queues`",
        )
    })?;

    let capabilities = log.capabilities();
    if !capabilities.durable {
        return Err(backend::inside_one_process(capabilities.driver));
    }

    Ok(log)
}

async fn on_log(log: &Log, args: Args) -> Result {
    let admin = &log.admin();
    match args {
        Args::Publish(args) => publish::run(log, args).await,
        Args::Tail(args) => tail::run(admin, &args).await,
        Args::Replay(args) => offsets::replay(admin, &args).await,
        Args::RunNow(args) => offsets::run_now(admin, &args).await,
        Args::Topics(output) => topics::list(admin, output).await,
        Args::Stats(args) => topics::stats(admin, &args).await,
        Args::Purge(args) => topics::purge(admin, &args).await,
        Args::Messages(args) => messages::list(admin, &args).await,
        Args::Show(args) => messages::show(admin, &args).await,
        Args::Delete(args) => messages::delete(admin, &args).await,
        Args::Keep(args) => topics::keep(admin, &args).await,
        Args::Groups(Groups::List(args)) => groups::list(admin, &args).await,
        Args::Groups(Groups::Delete(args)) => groups::delete(admin, &args).await,
        Args::Lag(args) => offsets::lag(admin, &args).await,
        Args::Dead(Dead::List(args)) => dead::list(admin, &args).await,
        Args::Dead(Dead::Requeue(args)) => dead::requeue(admin, args).await,
        Args::Dead(Dead::Purge(args)) => dead::purge(admin, &args).await,
        Args::Offsets(Offsets::List(args)) => offsets::list(admin, &args).await,
        Args::Offsets(Offsets::Reset(args)) => offsets::reset(admin, &args).await,
        Args::Leases(Leases::List(args)) => leases::list(admin, &args).await,
        Args::Leases(Leases::Stale(args)) => leases::stale(admin, &args).await,
        Args::Leases(Leases::Release(args)) => leases::release(admin, &args).await,
    }
}

/// Prints a note if the topic has never been used.
async fn note_unknown(admin: &LogAdmin, topic: &TopicName, guess: Guess) -> Result {
    let topics = admin.topics().await?;
    let names: Vec<&str> = topics.iter().map(|info| info.topic.as_str()).collect();
    backend::note_unknown("topic", topic.as_str(), &names, guess, "goqueue log topics");
    Ok(())
}
