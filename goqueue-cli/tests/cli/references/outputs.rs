//! The sections of `json-output.md`: which command prints which type.

const JSON: &str = "goqueue-report/src/json.rs";
const BACKLOG: &str = "goqueue-report/src/backlog.rs";
const BATCH: &str = "goqueue-report/src/batch.rs";
const FINISHED: &str = "goqueue-report/src/finished.rs";
const LIMITS: &str = "goqueue-report/src/limits.rs";
const OVERVIEW: &str = "goqueue-report/src/problems/overview.rs";
const REPAIR: &str = "goqueue-report/src/repair.rs";
const RUNS: &str = "goqueue-report/src/runs.rs";
const CHANGE: &str = "goqueue-report/src/select/outcome.rs";
const BATCHES: &str = "goqueue-cli/src/commands/batch.rs";
const LINES: &str = "goqueue-cli/src/commands/enqueue/lines.rs";
const LOG: &str = "goqueue-cli/src/commands/log/json.rs";
const MOVE: &str = "goqueue-cli/src/commands/moving.rs";
const WAITS: &str = "goqueue-cli/src/commands/waits.rs";

/// Each command, with the file and the name of the type that it prints.
pub(super) const COMMANDS: &[(&str, &str, &str)] = &[
    ("queues", OVERVIEW, "Overview"),
    ("stats", JSON, "Queues"),
    ("stats --watch", JSON, "StatsUpdate"),
    ("backlog", BACKLOG, "Backlogs"),
    ("peek", JSON, "Rows"),
    ("show", JSON, "Detailed"),
    ("signal", WAITS, "Signalled"),
    ("send", WAITS, "Sent"),
    ("run-now", CHANGE, "Outcome"),
    ("reassign", CHANGE, "Outcome"),
    ("history", RUNS, "Report"),
    ("workers", JSON, "Workers"),
    ("group list", BACKLOG, "GroupLines"),
    ("group show", BACKLOG, "GroupLine"),
    ("limit list", LIMITS, "Limits"),
    ("schedule list", JSON, "Schedules"),
    ("batch list", BATCHES, "Batches"),
    ("batch show", BATCH, "ShownBatch"),
    ("batch cancel", BATCHES, "Cancelled"),
    ("workflow list", BATCHES, "Workflows"),
    ("workflow show", BATCH, "ShownWorkflow"),
    ("workflow cancel", BATCHES, "Cancelled"),
    ("workflow rerun", BATCHES, "Restarted"),
    ("workflow continue", BATCHES, "Continued"),
    ("workflow rerun --dry-run", REPAIR, "RepairOutcome"),
    ("enqueue", JSON, "Enqueued"),
    ("enqueue --lines", LINES, "Stored"),
    ("purge", JSON, "Purged"),
    ("move", MOVE, "Moved"),
    ("dead list", JSON, "DeadLetters"),
    ("dead show", JSON, "DeadLetter"),
    ("dead retry", CHANGE, "Outcome"),
    ("finished list", FINISHED, "FinishedPage"),
    ("finished show", FINISHED, "Finished"),
    ("erase", FINISHED, "Erasure"),
    ("doctor", JSON, "Doctor"),
    ("config check", JSON, "Settings"),
    ("log topics", LOG, "Topics"),
    ("log stats", LOG, "Stats"),
    ("log messages", LOG, "Messages"),
    ("log show", LOG, "Shown"),
    ("log publish", LOG, "Published"),
    ("log tail", LOG, "MessageLine"),
    ("log lag", LOG, "Offsets"),
    ("log dead list", LOG, "DeadLetters"),
    ("log leases list", LOG, "Leases"),
    ("log groups list", LOG, "Groups"),
    ("log keep", LOG, "Keep"),
    ("log offsets reset", LOG, "Reset"),
    ("log purge", LOG, "Done"),
];

/// The types that are described once, under these headings. A field of such a type links there.
pub(super) const OBJECTS: &[(&str, &str)] = &[
    ("Job", "A stored job"),
    ("Finished", "`goqueue finished show --json`"),
    ("JobRun", "The run of a job"),
    ("Progress", "The progress of a job"),
    ("FailedAttempt", "A failed attempt"),
    ("Step", "A step or wait"),
    ("Child", "A child job"),
    ("Reason", "A reason for waiting"),
    ("Advice", "The advice on a retry"),
    ("WaitingJob", "A job that waits for a signal"),
    ("Waiting", "The counts of waiting jobs"),
    ("PauseInfo", "The pause of a queue"),
    ("GroupHold", "The hold of a group"),
    ("FanOut", "The counts of a fan-out"),
    ("RunCounts", "The counts of runs"),
    ("Times", "The times of runs"),
    ("EndpointInfo", "An endpoint"),
];

/// The text above the table of a command or an object.
pub(super) const NOTES: &[(&str, &str)] = &[
    (
        "stats --watch",
        "It prints one object per update, each on its own line.",
    ),
    (
        "backlog",
        "[Jobs that could start](operating.md#jobs-that-could-start) explains these counts.",
    ),
    (
        "history",
        "[History](dashboard.md#history) explains what is measured.",
    ),
    (
        "enqueue --lines",
        "It is also printed if the command stops early.",
    ),
    (
        "dead retry",
        "`goqueue cancel`, `run-now`, `dead delete` and `dead purge` print the same fields.",
    ),
    (
        "workflow rerun --dry-run",
        "`goqueue workflow rerun`, `continue` and `cancel` print this whenever conditions select the workflows.",
    ),
    (
        "log tail",
        "It prints one object per message, each on its own line.",
    ),
    (
        "log lag",
        "`goqueue log offsets list` prints the same fields.",
    ),
    (
        "log leases list",
        "`goqueue log leases stale` prints the same fields.",
    ),
    (
        "log offsets reset",
        "`done` counts the partitions that were reset.",
    ),
    (
        "log purge",
        "`goqueue log delete`, `replay`, `run-now`, `dead requeue`, `dead purge`, `groups delete` and `leases release` print the same fields.",
    ),
    ("Step", "A field is null where it does not apply."),
    (
        "Reason",
        "[Why does my job not run?](troubleshooting.md) says what to do about each reason.",
    ),
    (
        "Waiting",
        "A ready job counts in the first of `key`, `group`, `pause` and `limit` that applies. The jobs in `signal` and `child` are scheduled.",
    ),
    (
        "EndpointInfo",
        "[When the endpoint is away](other-languages.md#when-the-endpoint-is-away) explains its states.",
    ),
];
