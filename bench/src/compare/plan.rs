//! The sections of the benchmark page, and the subcommands that measure them.

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use super::Options;

/// The column of a step that measures several backends. Each figure then names its own.
pub(super) const ANY: &str = "";

/// A section of the page.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Part {
    Postgres,
    Redis,
    Mysql,
    Sqlite,
    PickUp,
    Network,
    OpenTransaction,
    Batches,
    Steps,
    Finished,
    Encryption,
    Backlog,
    FirstLookups,
    Units,
    KeptSlots,
    Resources,
    Log,
}

impl Part {
    pub(super) fn title(self) -> &'static str {
        match self {
            Self::Postgres => "PostgreSQL",
            Self::Redis => "Redis",
            Self::Mysql => "MySQL",
            Self::Sqlite => "SQLite",
            Self::PickUp => "Pick-up after a rest",
            Self::Network => "Default settings, 1 ms from the server",
            Self::OpenTransaction => "Under an open PostgreSQL transaction",
            Self::Batches => "Batches and workflows",
            Self::Steps => "Steps and children",
            Self::Finished => "Finished jobs",
            Self::Encryption => "Encryption",
            Self::Backlog => "Lookups, counts and keys beside a backlog",
            Self::FirstLookups => "Many first lookups at once",
            Self::Units => "Spending units",
            Self::KeptSlots => "Slots that are kept for idle queues",
            Self::Resources => "Storage and memory",
            Self::Log => "The log",
        }
    }

    /// Returns whether it compares goqueue with the peers of a backend.
    pub(super) fn is_contest(self) -> bool {
        self <= Self::Sqlite
    }

    /// Returns whether its subcommands have the option `--beside`.
    pub(super) fn takes_other_build(self) -> bool {
        self <= Self::Network || self == Self::Steps
    }

    /// Returns whether its steps run at the same time. None of them runs at full speed.
    pub(super) fn is_concurrent(self) -> bool {
        self == Self::OpenTransaction
    }

    /// Returns the column and the arguments of each step.
    pub(super) fn steps(self, options: &Options) -> Vec<(&'static str, String)> {
        let Options {
            jobs,
            backlog,
            rounds,
            open_seconds,
            ..
        } = *options;
        let server = options.server.service();
        // Jobs and messages with keys take longer to store, so there are fewer.
        let with_keys = backlog * 2 / 5;
        // A contest begins with these sizes, and raises them until a round is long enough.
        let backends = [
            (Self::Postgres, "postgres", "postgres".to_owned(), jobs),
            (
                Self::Redis,
                "redis",
                "redis".into(),
                options.redis_jobs.unwrap_or(jobs * 2),
            ),
            (
                Self::Mysql,
                server,
                format!("mysql --server {server}"),
                jobs / 2,
            ),
            (Self::Sqlite, "sqlite", "sqlite".into(), jobs / 2),
        ];
        let sized = |command: &str, jobs| format!("{command} --jobs {jobs} --rounds {rounds}");
        let mut steps = Vec::new();
        for (backend, name, command, size) in backends {
            let only = |parts| sized(&format!("{command} --only {parts}"), size);
            let workload = |command, jobs| sized(&format!("{command} --backend {name}"), jobs);
            let commands = match self {
                _ if self == backend => {
                    vec![only("rates --rows one-caller,many-callers,bulk,drain")]
                }
                Self::PickUp => vec![only("rates --rows pick-up,in-transaction,idle")],
                Self::Network if backend != Self::Sqlite => {
                    let (name, _) = command.split_once(' ').unwrap_or((&command, ""));
                    vec![format!("network {name} --rounds {rounds}")]
                }
                Self::Batches if backend <= Self::Redis => {
                    vec![sized(&format!("batches {name}"), size)]
                }
                Self::Backlog => vec![
                    workload("lookups", backlog),
                    format!(
                        "ordered --backend {name} --backlog {with_keys} --jobs {} --rounds 1",
                        size * 2
                    ),
                ],
                Self::FirstLookups if backend == Self::Redis => {
                    vec![workload("first-lookups", backlog / 10)]
                }
                Self::Units if backend <= Self::Redis => {
                    vec![format!("units --backend {name} --rounds {rounds}")]
                }
                Self::KeptSlots if backend <= Self::Redis => vec![workload("kept-slots", size)],
                Self::Resources => vec![only("memory")],
                _ => vec![],
            };
            steps.extend(commands.into_iter().map(|text| (backend.title(), text)));
        }
        match self {
            Self::OpenTransaction => steps.extend(["goqueue", "awa"].map(|queue| {
                let load = format!("--seconds {open_seconds} --rate {}", options.open_rate);
                (queue, format!("open-transaction --queue {queue} {load}"))
            })),
            Self::Steps => steps.push((ANY, sized("steps", jobs / 5))),
            Self::Finished => {
                let size = format!("--entries {backlog} --jobs {}", jobs * 6);
                let command = format!("finished {size} --rounds {rounds}");
                steps.push((Self::Postgres.title(), command));
            }
            Self::Encryption => steps.push((ANY, sized("encryption", jobs * 2))),
            Self::Log => {
                let size = format!("--messages {} --rounds {rounds}", jobs / 5);
                let only = format!("--only keys,finished,kept,publish,consume --keys {with_keys}");
                let command = format!("log --server {server} {only} {size}");
                steps.push((Self::Mysql.title(), command));
            }
            _ => {}
        }
        steps
    }
}
