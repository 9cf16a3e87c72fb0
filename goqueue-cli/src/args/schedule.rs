//! `goqueue schedule …`

use std::time::{Duration, SystemTime};

use clap::{ArgGroup, Args, Subcommand, ValueEnum};
use goqueue::{QueueName, schedule::CatchUp};

use super::{
    Confirm, Output,
    values::{duration, exact_time, header, queue_name},
};

pub(super) const SCHEDULES: &str = "Examples:
  goqueue schedule list
  goqueue schedule set digest:7 mail.digest '{\"user\": 7}' --cron '0 8 * * *' --queue mail
  goqueue schedule next report.nightly
  goqueue schedule run report.nightly";

#[derive(Debug, Subcommand)]
pub(crate) enum Schedule {
    /// List the schedules, sorted by name
    #[command(after_help = "Examples:
  goqueue schedule list
  goqueue schedule list --prefix digest: --limit 100
  goqueue schedule list --json | jq -r '.schedules[] | select(.paused).name'")]
    List(List),
    /// Create a schedule, or replace the one with this name
    ///
    /// Any running worker can enqueue the schedule's jobs. Repeating the command changes nothing.
    #[command(after_help = "Examples:
  goqueue schedule set digest:7 mail.digest '{\"user\": 7}' --cron '0 8 * * *' --timezone Asia/Tokyo
  goqueue schedule set feed:12 feed.fetch '{\"feed\": 12}' --every 15m --jitter 1m --queue feeds
  goqueue schedule set pay:3 pay.rate 3 --every 14d --starting 2027-03-01T09:00:00Z")]
    Set(Box<Set>),
    /// Show the next times of a schedule
    #[command(after_help = "Examples:
  goqueue schedule next report.nightly --count 10")]
    Next {
        /// Name of the schedule
        name: String,
        /// Number of times
        #[arg(long, default_value_t = 5, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1000))]
        count: u32,
    },
    /// Run the job of a schedule now, as an extra run
    #[command(after_help = "Examples:
  goqueue schedule run report.nightly")]
    Run {
        /// Name of the schedule
        name: String,
    },
    /// Run the times of a past period that have had no job
    ///
    /// Says how many runs there are, and asks before it starts them. They run one after the other, the earliest first. Repeating the
    /// command adds no further runs.
    #[command(after_help = "Examples:
  goqueue schedule backfill report.nightly --from 2027-01-01T00:00:00Z --dry-run
  goqueue schedule backfill sync --from 2027-01-01T00:00:00Z --until 2027-01-05T00:00:00Z --yes")]
    Backfill(Backfill),
    /// Pause a schedule; its runs are skipped until it is resumed
    #[command(after_help = "Examples:
  goqueue schedule pause report.nightly")]
    Pause {
        /// Name of the schedule
        name: String,
    },
    /// Resume a paused schedule
    #[command(after_help = "Examples:
  goqueue schedule resume report.nightly")]
    Resume {
        /// Name of the schedule
        name: String,
    },
    /// Delete a schedule; its jobs stay
    ///
    /// If a worker's code declares the schedule, that worker recreates it within a minute.
    #[command(after_help = "Examples:
  goqueue schedule delete report.nightly")]
    Delete {
        /// Name of the schedule
        name: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct List {
    /// Only schedules whose name begins with this text
    #[arg(long, value_name = "TEXT")]
    pub(crate) prefix: Option<String>,
    /// Maximum number of schedules; all if omitted
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) limit: Option<u32>,
    /// Start after the schedule with this name
    #[arg(long, value_name = "NAME")]
    pub(crate) after: Option<String>,
    #[command(flatten)]
    pub(crate) output: Output,
}

#[derive(Debug, Args)]
pub(crate) struct Backfill {
    /// Name of the schedule
    pub(crate) name: String,
    /// Start of the period, such as 2027-01-01T00:00:00Z
    #[arg(long, value_name = "TIME", value_parser = exact_time)]
    pub(crate) from: SystemTime,
    /// End of the period, inclusive; now if omitted
    #[arg(long, value_name = "TIME", value_parser = exact_time)]
    pub(crate) until: Option<SystemTime>,
    /// List the times, without changing anything
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) confirm: Confirm,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("rule").required(true))]
pub(crate) struct Set {
    /// Name of the schedule
    pub(crate) name: String,
    /// Job name, as declared on the job's type
    pub(crate) job: String,
    /// Payload of each job; `-` reads it from standard input
    #[arg(value_name = "JSON")]
    pub(crate) payload: String,
    /// Cron expression, such as '0 8 * * *'
    #[arg(long, value_name = "EXPRESSION", group = "rule")]
    pub(crate) cron: Option<String>,
    /// Interval, such as 15m
    #[arg(long, value_name = "DURATION", value_parser = duration, group = "rule")]
    pub(crate) every: Option<Duration>,
    /// Time zone of the cron expression or of an interval of whole days, such as Europe/Berlin; UTC if omitted
    #[arg(long, value_name = "ZONE")]
    pub(crate) timezone: Option<String>,
    /// Do not run before this time, such as 2027-03-01T09:00:00Z; an interval counts from it
    #[arg(long, value_name = "TIME", value_parser = exact_time)]
    pub(crate) starting: Option<SystemTime>,
    /// Omit the runs that would be due after this time
    #[arg(long, value_name = "TIME", value_parser = exact_time)]
    pub(crate) until: Option<SystemTime>,
    /// Which missed runs to make up: latest, none, or a maximum number
    #[arg(long, value_name = "WHICH", default_value = "latest", value_parser = catch_up)]
    pub(crate) catch_up: CatchUp,
    /// What to do if a run is due before the previous one has ended
    #[arg(long, value_enum, default_value = "skip")]
    pub(crate) overlap: Overlap,
    /// Delay each run by up to this long
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) jitter: Option<Duration>,
    /// Target queue; the command cannot see which queue the job's type declares
    #[arg(long, default_value = "default", value_parser = queue_name)]
    pub(crate) queue: QueueName,
    /// Priority within the queue: high, normal or low
    #[arg(long)]
    pub(crate) priority: Option<goqueue::Priority>,
    /// Group of the jobs, such as a tenant
    #[arg(long, value_name = "KEY")]
    pub(crate) group: Option<String>,
    /// Header of the jobs; may be repeated
    #[arg(long = "header", value_name = "NAME=VALUE", value_parser = header)]
    pub(crate) headers: Vec<(String, String)>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Overlap {
    Skip,
    Queue,
    Allow,
}

fn catch_up(text: &str) -> Result<CatchUp, &'static str> {
    match text {
        "latest" => Ok(CatchUp::Latest),
        "none" => Ok(CatchUp::None),
        _ => (text.parse().map(CatchUp::All)).map_err(|_| "expected latest, none or a number"),
    }
}
