//! The commands.

mod backlog;
mod batch;
mod config;
mod control;
mod dead;
mod doctor;
mod enqueue;
mod erase;
mod finished;
mod fleet;
mod group;
mod history;
mod keys;
mod limit;
mod log;
mod moving;
mod peek;
mod problems;
mod purge;
mod queues;
mod reassign;
mod repair;
mod run_now;
mod schedule;
mod select;
mod serve;
mod show;
mod stalled;
mod stats;
mod stop_run;
mod timeline;
mod waits;
mod web;
mod workers;

use clap::CommandFactory;

use crate::{
    args::{Cli, Command, ConfigCommand, EncryptionCommand, Global, dead::Dead, limit::Limit},
    backend::{self, Backend},
    failure::Result,
    output,
};

/// Runs the command.
pub(crate) async fn run(cli: Cli) -> Result {
    let global = &cli.global;
    match cli.command {
        Command::Migrate { sql: false, .. } => migrate(global).await,
        Command::Migrate { from, .. } => output::text(&goqueue::driver::migration_sql(
            &backend::config(global)?,
            from,
        )?),
        Command::Config(ConfigCommand::Check(output)) => config::check(global, output),
        Command::Doctor(output) => doctor::run(global, output).await,
        Command::Completions { shell } => {
            let mut text = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "goqueue", &mut text);
            output::verbatim(&String::from_utf8_lossy(&text))
        }
        Command::Log(args) => log::run(global, args).await,
        command => {
            match &command {
                Command::Dead(dead) => dead.check()?,
                Command::Cancel(cancel) => cancel.check()?,
                Command::RunNow(run) => run.check()?,
                Command::StopRun(stop) => stop.check()?,
                Command::Web(web) => web.check()?,
                _ => {}
            }

            let may_create = matches!(
                command,
                Command::Enqueue(_)
                    | Command::Pause(_)
                    | Command::Limit(Limit::Set(_))
                    | Command::Web(_)
                    | Command::Serve(_)
            );
            backend::check_exists(global, may_create)?;

            let backend = Backend::connect(global).await?;
            let done = on_backend(&backend, command).await;
            backend.close().await;
            done
        }
    }
}

async fn on_backend(backend: &Backend, command: Command) -> Result {
    match command {
        Command::Queues(output) => queues::run(backend, output).await,
        Command::Stats(args) => stats::run(backend, &args).await,
        Command::Backlog(args) => backlog::run(backend, &args).await,
        Command::History(args) => history::run(backend, &args).await,
        Command::Web(args) => web::run(backend, args).await,
        Command::Serve(args) => serve::run(backend, &args).await,
        Command::Workers(output) => workers::run(backend, output).await,
        Command::Peek(args) => peek::run(backend, &args).await,
        Command::Enqueue(args) => enqueue::run(backend, args).await,
        Command::Purge(args) => purge::run(backend, &args).await,
        Command::Erase(args) => erase::run(backend, &args).await,
        Command::Encryption(EncryptionCommand::Off) => keys::turn_off(backend).await,
        Command::Finished(command) => finished::run(backend, command).await,
        Command::Move(args) => moving::run(backend, &args).await,
        Command::Show(args) => show::run(backend, &args).await,
        Command::Pause(args) => control::pause(backend, args).await,
        Command::Resume(args) => control::resume(backend, &args).await,
        Command::RunNow(args) => run_now::run(backend, &args).await,
        Command::StopRun(args) => stop_run::run(backend, &args).await,
        Command::Cancel(args) => control::cancel(backend, &args).await,
        Command::Reassign(args) => reassign::run(backend, &args).await,
        Command::Signal(args) => waits::signal(backend, &args).await,
        Command::Send(args) => waits::send(backend, &args).await,
        Command::Schedule(command) => schedule::run(backend, command).await,
        Command::Batch(command) => batch::batch(backend, command).await,
        Command::Workflow(command) => batch::workflow(backend, command).await,
        Command::Group(command) => group::run(backend, command).await,
        Command::Limit(command) => limit::run(backend, command).await,
        Command::Dead(Dead::List(args)) => dead::list::run(backend, &args).await,
        Command::Dead(Dead::Show(args)) => dead::show::run(backend, &args).await,
        Command::Dead(Dead::Retry(args)) => match &args.from_step {
            Some(step) => waits::retry_from(backend, &args, step).await,
            None => dead::change::retry(backend, args).await,
        },
        Command::Dead(Dead::Delete(args)) => dead::change::delete(backend, args).await,
        Command::Dead(Dead::Purge(args)) => dead::change::purge(backend, args).await,
        // `run` has handled these.
        Command::Migrate { .. }
        | Command::Config(_)
        | Command::Doctor(_)
        | Command::Log(_)
        | Command::Completions { .. } => Ok(()),
    }
}

async fn migrate(global: &Global) -> Result {
    let config = backend::config(global)?;
    migrate_backend(&config, "").await?;
    for (key, other) in backend::others(&config) {
        let migrated = migrate_backend(&other, &format!("`{key}`: ")).await;
        migrated.map_err(|failure| failure.of_backend(key))?;
    }
    Ok(())
}

async fn migrate_backend(config: &goqueue::Config, label: &str) -> Result {
    match goqueue::driver::migrate(config).await {
        Ok(done) if done.from == done.to => output::text(&format!(
            "{label}schema is up to date (version {})\n",
            done.to
        )),
        Ok(done) => output::text(&format!(
            "{label}migrated the schema from version {} to {}\n",
            done.from, done.to
        )),
        // Not an error: deployments run `goqueue migrate` whatever the backend is.
        Err(goqueue::Error::Unsupported { driver, .. }) => output::text(&format!(
            "{label}driver `{driver}` has no tables to migrate\n"
        )),
        Err(error) => Err(error.into()),
    }
}
