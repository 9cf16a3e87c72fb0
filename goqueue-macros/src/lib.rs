//! The derive macro of goqueue. The facade crate `goqueue` re-exports it.

mod attributes;
mod bulk;
mod expand;
mod key;
mod name;
mod options;
mod output;
mod retry;
mod routing;
mod tag;
mod value;

use proc_macro::TokenStream;
use syn::{DeriveInput, parse_macro_input};

/// Implements `goqueue::Job` for a type and registers its `Handler`.
///
/// The type is a struct or an enum that implements serde's `Serialize` and `Deserialize`. Its
/// options are set with `#[job(…)]`:
///
/// | attribute | description | default |
/// | --- | --- | --- |
/// | `name = "mail.welcome"` | the name stored with every job: 1 to 128 ASCII letters, digits, `_`, `-`, `.`, `:` or `/`. May be a constant, and have constants or `{variant}` in braces | the type's name in `snake_case` |
/// | `aliases = ["mail.hello"]` | former names of the type, whose stored jobs, schedule and unique keys it keeps | none |
/// | `queue = "mail"` | the default queue of the jobs: 1 to 64 ASCII letters, digits, `_`, `-` or `.`. May be a constant | `default` |
/// | `max_attempts = 5` | the maximum number of attempts, at least 1 | the worker's setting |
/// | `timeout = "30s"` | the timeout of one run, or `"none"` for no limit | the worker's setting, or else 30 minutes without progress |
/// | `backoff = "exponential"` | `"exponential"`, or `"constant"` for the same delay every time | `"exponential"` |
/// | `initial_delay = "2s"` | the delay after the first failure | `"2s"` |
/// | `multiplier = 2.0` | the factor between consecutive delays, at least 1 | `2.0` |
/// | `max_delay = "10m"` | the longest delay | `"6h"` |
/// | `jitter = 0.1` | shortens each delay by up to this fraction, 0 to 1 | `0.0` |
/// | `unique` | at most one live job of this type per payload and queue. Payloads are compared as JSON, in which the order of maps and sets does not count | no key |
/// | `unique_by = "self.user_id"` | an expression: at most one live job of this type per value and queue. Stored as the key `NAME#VALUE`; a long value is hashed | no key |
/// | `unique_key = "self.path"` | instead of `unique_by`, a key that all job types of the queue share | no key |
/// | `unique_for = "1h"` | the minimum time after enqueuing for which the key stays taken | until the job is done |
/// | `unique_until_started` | frees the key when the job starts: a run starts after each enqueue, one job waits, and two never run at once | the key is taken until the job is done |
/// | `ordering_key = "self.account"` | an expression: jobs with the same key run one at a time, in order | no key |
/// | `priority = "high"` | `"high"`, `"normal"` or `"low"`, within the queue | `"normal"` |
/// | `group = "self.tenant"` | an expression: the groups of a queue take turns. Not with `ordering_key` | no group |
/// | `group_concurrency = 5` | how many jobs of a group may run at once, over all workers: 1 to 1,000 | `100` |
/// | `group_rate = "10/s"` | how many jobs of a group may start in a time, over all workers | no limit |
/// | `tag = "order:{self.order}"` | a tag, with expressions in braces; up to 8 times. One that begins with `self.` is an expression as a whole | no tags |
/// | `cron = "0 3 * * *"` | runs the job at these times, with the type's `Default` value | no schedule |
/// | `timezone = "Europe/Berlin"` | the time zone of `cron` | UTC |
/// | `output = Receipt` | the type that the job returns. Its `OutputHandler` replaces its `Handler`. Not with `bulk` | no output |
/// | `on_dead = OpenTicket` | the type of the job that is enqueued when a job of this type dies. It wraps `Dead<T>` | no follow-up |
/// | `tracked = "1h"` | how long the status and the output of a job are kept after its end | not kept |
/// | `bulk = 500` | passes up to this many jobs, 1 to 10,000, to one call of the type's `BulkHandler`, which replaces its `Handler` | one job per call |
/// | `bulk_wait = "200ms"` | how long the first job of such a call waits for others | `"100ms"` |
/// | `register = false` | does not register the type with workers, so it needs no `Handler` | `true` |
/// | `crate = "my_crate::goqueue"` | the path of the facade if it is not a direct dependency. In a macro, write `$crate::goqueue` without quotes | `"::goqueue"` |
///
/// **Set `name`.** Stored jobs are matched to their handler by name. With the default, renaming the
/// type orphans jobs that are already stored. To change a name, add the old one to `aliases`.
///
/// Durations have a unit, such as `"500ms"`, `"30s"`, `"5m"` or `"1h 30m"`, and must be whole
/// milliseconds.
///
/// The five retry attributes form one `RetryPolicy`. Without any of them, the policy of the worker
/// applies. With at least one, the others have the defaults of this table, whatever the worker's
/// settings are. `multiplier` and `max_delay` only apply to exponential backoff. `jitter` applies
/// to retries, not to the times of `cron`.
///
/// A key is a Rust expression in quotes. `self` is the job, and the value can be any type that
/// implements `ToString`, or a tuple of those: `"self.user_id"`, `"(self.shop, self.order)"`,
/// `"format!(\"{}/{}\", self.country, self.city)"`.
///
/// Generic types need `register = false`, since they cannot be registered automatically. Register
/// each instance with `Worker::builder(..).register::<T>()`, and give each a name of its own, as in
/// `name = "traced.{T::NAME}"`. Instances that share a name get a warning from the compiler, and a
/// program that uses two of them logs an error. When you rename them, keep the old name in the
/// `aliases` of one instance until its jobs are done.
///
/// With `name = "account.{variant}"`, each variant of an enum is stored under its own name, in
/// `snake_case`. Jobs that are stored as `account` still run. A worker leaves a variant that it
/// does not know to newer workers.
#[proc_macro_derive(Job, attributes(job))]
pub fn derive_job(input: TokenStream) -> TokenStream {
    let input = parse_macro_input!(input as DeriveInput);
    expand::job(&input)
        .unwrap_or_else(|error| error.to_compile_error())
        .into()
}
