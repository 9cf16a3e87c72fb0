//! How a worker finds the handler of a job.
//!
//! A worker knows every type with `#[derive(Job)]` in its program, unless the type has
//! `register = false`. Add other types with
//! [`WorkerBuilder::register`](crate::WorkerBuilder::register). For jobs that have no Rust type,
//! implement [`RawHandler`]:
//!
//! ```
//! # use goqueue_core::{JobContext, JobResult, Queue, Result, Worker, async_trait, registry::RawHandler};
//! struct Print;
//!
//! #[async_trait]
//! impl RawHandler for Print {
//!     async fn handle(&self, cx: JobContext) -> JobResult {
//!         println!("{}: {}", cx.name(), cx.payload().get());
//!         Ok(())
//!     }
//! }
//!
//! # fn example(queue: Queue) -> Result<()> {
//! let worker = Worker::builder(&queue).queue("audit", 1).register_raw("audit.*", Print).build()?;
//! # Ok(()) }
//! ```
//!
//! Guide: `docs/src/existing-applications.md`.

pub(crate) mod endpoint;
mod raw;

use std::{
    any::TypeId,
    collections::{BTreeSet, HashMap},
    fmt,
    future::poll_fn,
    panic::catch_unwind,
    pin::{Pin, pin},
    sync::Arc,
    task::Poll,
};

use foldhash::fast::FixedState;

use futures_util::future::{BoxFuture, FutureExt, lazy};

use crate::{
    context::JobContext,
    error::{BoxError, Error, Result},
    job::{
        Envelope, FollowUp, Handler, Job, JobError, JobOptions, JobResult, QueueName, ReadOptions,
        check_job_name, into_job_error, note_instance, note_shared_key, read_options,
    },
    schedule::Declared,
};

pub use raw::RawHandler;
pub(crate) use raw::{Pattern, choose};

type Answer = BoxFuture<'static, Result<(), BoxError>>;

/// A job type and its handler. `#[derive(Job)]` submits one through `inventory`, so that workers
/// find all job types linked into the program.
#[derive(Clone, Copy)]
pub struct Registration {
    of: JobType,
    run: fn(JobContext) -> Answer,
}

/// What a worker has to know of a job type.
#[derive(Clone, Copy)]
struct JobType {
    name: &'static str,
    aliases: &'static [&'static str],
    variants: &'static [&'static str],
    queue: &'static str,
    derives_unique_key: bool,
    derives_output: bool,
    // These are function pointers, since neither `TypeId::of` nor `type_name` can be called in a
    // `const` yet.
    type_id: fn() -> TypeId,
    type_name: fn() -> &'static str,
    note_instance: fn(),
    options: fn(&str) -> JobOptions,
    declared_options: fn() -> Option<JobOptions>,
    read_options: ReadOptions,
    on_dead: fn() -> Option<FollowUp>,
    schedule: fn() -> Option<Declared>,
}

impl JobType {
    const fn of<T: Job>() -> Self {
        Self {
            name: T::NAME,
            aliases: T::ALIASES,
            variants: T::NAMES_OF_VARIANTS,
            queue: T::QUEUE,
            derives_unique_key: T::DERIVES_UNIQUE_KEY,
            derives_output: T::DERIVES_OUTPUT,
            type_id: TypeId::of::<T>,
            type_name: std::any::type_name::<T>,
            note_instance: note_instance::<T>,
            options: T::options_of_payload,
            declared_options: T::declared_options,
            read_options: read_options::<T>,
            on_dead: T::on_dead,
            schedule: T::schedule,
        }
    }
}

impl Registration {
    /// Creates the registration of `T`.
    #[must_use]
    pub const fn of<T: Handler>() -> Self {
        Self {
            of: JobType::of::<T>(),
            run: |cx| decode_and_run(cx, T::handle),
        }
    }
}

/// A job type with its handler, which is its own or a function.
#[derive(Clone)]
pub(crate) struct Handled {
    of: JobType,
    run: Arc<dyn Fn(JobContext) -> Answer + Send + Sync>,
    is_function: bool,
}

impl From<Registration> for Handled {
    fn from(Registration { of, run }: Registration) -> Self {
        Self {
            of,
            run: Arc::new(run),
            is_function: false,
        }
    }
}

impl Handled {
    /// Returns the name and the queue of the job type.
    pub(crate) fn name_and_queue(&self) -> (&'static str, &'static str) {
        (self.of.name, self.of.queue)
    }

    pub(crate) fn by<T: Job, F>(
        function: impl FnOnce(T, JobContext) -> F + Clone + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output: HandlerResult> + Send,
    {
        Self {
            of: JobType::of::<T>(),
            run: Arc::new(move |cx| decode_and_run(cx, function.clone())),
            is_function: true,
        }
    }
}

impl fmt::Debug for Handled {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str((self.of.type_name)())
    }
}

/// What a [function handler](crate::WorkerBuilder::handle) returns: `Result<(), E>` with any error,
/// such as [`JobResult`] or `anyhow::Result<()>`.
#[diagnostic::on_unimplemented(
    message = "a handler cannot return `{Self}`",
    note = "return `Result<(), E>`: end the block with `JobResult::Ok(())`",
    note = "to return a value, add `#[job(output = TYPE)]` and use `handle_with_output`"
)]
pub trait HandlerResult {
    #[doc(hidden)]
    fn into_job_result(self) -> JobResult;
}

#[diagnostic::do_not_recommend]
impl<E: Into<JobError> + 'static> HandlerResult for Result<(), E> {
    fn into_job_result(self) -> JobResult {
        self.map_err(into_job_error)
    }
}

impl fmt::Debug for Registration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Registration")
            .field("name", &self.of.name)
            .field("type", &(self.of.type_name)())
            .finish_non_exhaustive()
    }
}

inventory::collect!(Registration);

/// Notes the aliases of the derived job types that are linked into the program, for a process that
/// has neither enqueued nor registered them yet.
pub(crate) fn note_linked_aliases() {
    for registration in inventory::iter::<Registration> {
        (registration.of.note_instance)();
    }
}

/// Returns the default queues of the derived job types that are linked into the program.
pub(crate) fn linked_queues() -> Vec<&'static str> {
    let types = inventory::iter::<Registration>.into_iter();
    types.map(|registration| registration.of.queue).collect()
}

/// Deserializes inside the future, since layers hold a lock while they create it.
fn decode_and_run<T: Job, F>(
    cx: JobContext,
    handle: impl FnOnce(T, JobContext) -> F + Send + 'static,
) -> Answer
where
    F: Future<Output: HandlerResult> + Send,
{
    Box::pin(async move {
        let answer = match cx.job::<T>() {
            Ok(job) => {
                // Lazy, so that a closure does nothing for a job that does not start.
                let handler = lazy(|_| handle(job, cx.clone())).flatten();
                let handler = pin!(handler.map(HandlerResult::into_job_result));
                run_handler(&cx, handler, false).await
            }
            Err(error) => Err(cx.answer_to_unreadable(error)),
        };

        answer.map_err(JobError::into_boxed)
    })
}

/// Runs a handler inside the layers, so that the layers see a suspended handler as one that has
/// snoozed. A remote handler counts its start itself.
async fn run_handler(
    cx: &JobContext,
    mut handler: Pin<&mut (impl Future<Output = JobResult> + Send)>,
    is_remote: bool,
) -> JobResult {
    if !is_remote && !cx.running().attachments.iter().all(|value| value.start()) {
        return Err(cx.running().leave_uncalled());
    }

    // Poll the handler directly until it uses a step or a wait. From then on, the conductor of its
    // journal polls it.
    let alone = poll_fn(|task| {
        let running = cx.running();
        match running.poll_handler(handler.as_mut(), task.waker()) {
            Poll::Pending => {
                running.attachments.iter().for_each(|value| value.started());
                running.poll_conductor(task.waker()).map(Err)
            }
            Poll::Ready(answer) => Poll::Ready(Ok(answer)),
        }
    });

    let conductor = match alone.await {
        Ok(answer) => return answer,
        Err(conductor) => conductor,
    };
    conductor.conduct(cx, handler).await
}

/// The job types of one worker by name, and its handlers for other names.
#[derive(Clone, Debug, Default)]
pub(crate) struct Registry(HashMap<&'static str, Handled, FixedState>, Vec<Pattern>);

impl Registry {
    /// Collects all derived job types that are linked into the program.
    pub(crate) fn discovered() -> Result<Self> {
        let mut registry = Self::default();
        for registration in inventory::iter::<Registration> {
            registry.add(&(*registration).into())?;
        }
        Ok(registry)
    }

    /// Adds a job type under all its names. Adding the same type twice is fine, and a function
    /// takes the place of its own handler. Two types with the same name are an error, and so are
    /// two functions for one type.
    pub(crate) fn add(&mut self, new: &Handled) -> Result<()> {
        let of = new.of;
        if of.derives_unique_key {
            note_shared_key(of.queue, of.name);
        }

        for name in BTreeSet::from_iter([&[of.name], of.aliases, of.variants].concat()) {
            check_job_name(name)?;
            match self.0.get(name) {
                Some(known) if (known.of.type_id)() != (of.type_id)() => {
                    return Err(Error::DuplicateJob {
                        name: name.into(),
                        first: (known.of.type_name)(),
                        second: (of.type_name)(),
                    });
                }
                Some(known) if known.is_function && new.is_function => {
                    return Err(Error::InvalidSetting {
                        setting: "handle",
                        given: format!("two for `{}`", (of.type_name)()),
                        allowed: "one function for each job type",
                    });
                }
                Some(known) if known.is_function => {}
                _ => drop(self.0.insert(name, new.clone())),
            }
        }

        (of.note_instance)();
        Ok(())
    }

    /// Adds a raw handler, after the job types.
    pub(crate) fn add_pattern(&mut self, new: Pattern) -> Result<()> {
        new.check()?;

        let shares_queue = |known: &Pattern| {
            new.queues().is_empty() || new.queues().iter().any(|queue| known.is_for(queue))
        };
        let is_same = |known: &Pattern| known.text == new.text && shares_queue(known);
        if self.0.contains_key(new.text.as_str()) || self.1.iter().any(is_same) {
            return Err(new.invalid("one that no other handler of the worker has"));
        }

        self.1.push(new);
        Ok(())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty() && !self.has_patterns()
    }

    pub(crate) fn has_patterns(&self) -> bool {
        !self.1.is_empty()
    }

    pub(crate) fn has_types(&self) -> bool {
        !self.0.is_empty()
    }

    pub(crate) fn patterns(&self) -> &[Pattern] {
        &self.1
    }

    /// Returns the pattern that matches a job most closely.
    pub(crate) fn pattern_of(&self, name: &str, queue: &QueueName) -> Option<&Pattern> {
        choose(&self.1, |one| (&one.text, one.queues()), (name, queue))
    }

    /// Returns whether a job goes to an endpoint.
    pub(crate) fn is_remote(&self, name: &str, queue: &QueueName) -> bool {
        let pattern = self.pattern_of(name, queue);
        !self.0.contains_key(name) && pattern.is_some_and(|one| one.handler.remote().is_some())
    }

    /// Returns the schedules of the job types.
    pub(crate) fn schedules(&self) -> impl Iterator<Item = Declared> {
        // Types with aliases are in the map several times.
        let own = self
            .0
            .iter()
            .filter(|(name, known)| **name == known.of.name);
        own.filter_map(|(_, known)| (known.of.schedule)())
    }

    /// Returns the default queues of the job types, sorted.
    pub(crate) fn queues(&self) -> Vec<&'static str> {
        let mut queues: Vec<_> = self.0.values().map(|known| known.of.queue).collect();
        queues.sort_unstable();
        queues.dedup();
        queues
    }

    /// Returns one name for each job type, without aliases and variants.
    pub(crate) fn type_names(&self) -> BTreeSet<&'static str> {
        BTreeSet::from_iter(self.0.values().map(|known| known.of.name))
    }

    /// Returns the names of all job types and the patterns, sorted.
    pub(crate) fn names(&self) -> Vec<String> {
        let mut names: Vec<_> = self.0.keys().map(|name| (*name).to_owned()).collect();
        names.extend(self.1.iter().map(|pattern| pattern.text.clone()));
        names.sort_unstable();
        names.dedup();
        names
    }

    /// Returns the options of the job's type, if the worker has one. A job that was enqueued by
    /// name does not have them.
    pub(crate) fn options(&self, job: &Envelope, decoded: Option<&str>) -> Option<JobOptions> {
        let options = self.0.get(job.name.as_str())?.of.options;
        // If deserializing panics, it does so again in the run, which then fails.
        catch_unwind(|| options(decoded.unwrap_or(job.payload.get()))).ok()
    }

    /// Returns whether the type with this name declares an output.
    pub(crate) fn has_output(&self, name: &str) -> bool {
        self.0
            .get(name)
            .is_some_and(|known| known.of.derives_output)
    }

    /// Returns the options that all jobs with this name have from their type.
    pub(crate) fn declared_options(&self, name: &str) -> Option<JobOptions> {
        (self.0.get(name)?.of.declared_options)()
    }

    /// Returns the follow-up of the type with this name.
    pub(crate) fn on_dead(&self, name: &str) -> Option<FollowUp> {
        (self.0.get(name)?.of.on_dead)()
    }

    /// Returns the function that finds all options of a job with this name.
    pub(crate) fn reader_of(&self, name: &str) -> Option<ReadOptions> {
        Some(self.0.get(name)?.of.read_options)
    }

    /// Returns whether there is a handler for the jobs with this name.
    pub(crate) fn handles(&self, name: &str, queue: &QueueName) -> bool {
        self.0.contains_key(name) || self.pattern_of(name, queue).is_some()
    }

    /// Runs the handler for the job. Workers only call this for jobs that have one.
    pub(crate) fn run(&self, cx: JobContext) -> Answer {
        match self.0.get(cx.name()) {
            Some(registration) => (registration.run)(cx),
            None => self.run_raw(cx),
        }
    }

    fn run_raw(&self, cx: JobContext) -> Answer {
        let pattern = self.pattern_of(cx.name(), &cx.running().lease().queue);
        let handler = pattern.map(|pattern| Arc::clone(&pattern.handler));

        Box::pin(async move {
            let handler = handler.ok_or_else(|| format!("no handler for job `{}`", cx.name()))?;
            let is_remote = handler.remote().is_some();
            let answer = run_handler(&cx, pin!(handler.handle(cx.clone())), is_remote).await;
            answer.map_err(JobError::into_boxed)
        })
    }
}
