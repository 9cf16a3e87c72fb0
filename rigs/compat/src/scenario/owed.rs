//! Work that is still owed: follow-ups of dead jobs, jobs that wait for a budget or a unique key,
//! and the retry of a parent. It also stores the times that schedules owe, and tagged jobs.

use std::{
    future::ready,
    time::{Duration, UNIX_EPOCH},
};

use goqueue::{
    Dead, Error, QueueName, driver::Selection, limit::Limit, prelude::*, queue::Enqueue,
};
use serde::{Deserialize, Serialize};

use super::{
    Output, PATIENCE, Result, config,
    jobs::is_sqs,
    journals::can_look_up,
    owed_times,
    restarts::{Effects, start},
    suspended::{Side, WEEKS, work},
    until,
};

const SECOND: Duration = Duration::from_secs(1);
/// The budget that workers declare. The other one is set at run time.
const DECLARED: &str = "limits.declared = {queues = ['plain.budgets'], budget = '9000/30d'}\n";

/// Stores it in an empty backend.
///
/// # Errors
/// If a call fails.
///
/// # Panics
/// If the jobs do not reach these states.
pub async fn write(settings: &str) -> Result {
    let sides = Side::connect(&format!("{DECLARED}{settings}"), "writer").await?;
    let [plain, encrypted] = &sides;

    let write = async |side: &Side| {
        tokio::try_join!(
            Box::pin(write_follow_ups(side)),
            Box::pin(write_parent(side)),
            Box::pin(owed_times::write_begun(side))
        )
    };
    tokio::try_join!(
        write(plain),
        write(encrypted),
        Box::pin(write_budgets(plain)),
        Box::pin(write_keys(plain)),
        Box::pin(write_signals(plain)),
        Box::pin(write_receipt(plain)),
        Box::pin(write_tags(plain))
    )?;

    // Last, so that no worker fires them.
    owed_times::write_declared(plain).await?;
    for side in &sides {
        owed_times::write_set(side).await?;
    }
    Ok(plain.queue.close().await?)
}

/// Finishes what [`write()`] has stored, up to five days later.
///
/// # Errors
/// If a call fails.
///
/// # Panics
/// If anything is missing, runs twice, or has a wrong value.
pub async fn read(settings: &str) -> Result {
    // First, since a program that encrypts would bring a lost refusal back.
    check_refusal(settings).await?;

    let sides = Side::connect(&format!("{DECLARED}{settings}"), "reader").await?;
    let [plain, encrypted] = &sides;
    tokio::try_join!(
        Box::pin(owed_times::read(plain)),
        Box::pin(owed_times::read(encrypted)),
        Box::pin(read_follow_ups(&sides)),
        Box::pin(read_parent(plain)),
        Box::pin(read_parent(encrypted)),
        Box::pin(read_budgets(plain)),
        Box::pin(read_keys(plain)),
        Box::pin(read_signals(plain)),
        Box::pin(read_receipt(plain)),
        Box::pin(read_tags(plain))
    )?;
    Ok(plain.queue.close().await?)
}

/// Checks that the backend still refuses a program without keys. The last release runs this too, and on
/// SQS it does not read that record as it connects.
async fn check_refusal(settings: &str) -> Result {
    let keyless = Queue::connect(&config(settings)?).await?;
    if !is_sqs(&keyless) {
        let refused = keyless.enqueue(Chore::Plain("keyless".into())).await;
        let is_refused = |error: &Error| error.to_string().contains("has no keys");
        assert!(refused.as_ref().is_err_and(is_refused), "{refused:?}");
    }
    Ok(keyless.close().await?)
}

/// Runs a worker on a queue until its jobs have had `count` effects, and returns all effects.
async fn effects_of(side: &Side, queue: &str, count: usize) -> Result<Vec<String>> {
    let effects = Effects::default();
    let worker = side.worker(&side.name(queue)).state(effects.clone());
    let have_run = || ready(Ok(effects.all().len() >= count));
    work(worker, until(&format!("the jobs of `{queue}`"), have_run)).await?;
    Ok(effects.all())
}

async fn dead_letters(side: &Side, queue: &str) -> Result<u64> {
    let queue = QueueName::new(side.name(queue))?;
    Ok(side.queue.inspect()?.stats(&queue).await?.dead)
}

/// Always dies. Its payload is its name.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "compat.parcel", on_dead = Refund)]
struct Parcel(String);

impl Handler for Parcel {
    async fn handle(self, cx: JobContext) -> JobResult {
        let role = cx.state::<Side>()?.role;
        Err(JobError::permanent(format!("lost by {role}")))
    }
}

/// The follow-up that the type names.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "compat.refund", queue = "follow-ups")]
struct Refund(Dead<Parcel>);

impl Handler for Refund {
    async fn handle(self, cx: JobContext) -> JobResult {
        follow_up("refund", &self.0, &cx)
    }
}

/// The follow-up that a call names.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "compat.ticket", queue = "follow-ups")]
struct Ticket(Dead<Parcel>);

impl Handler for Ticket {
    async fn handle(self, cx: JobContext) -> JobResult {
        follow_up("ticket", &self.0, &cx)
    }
}

fn follow_up(kind: &str, dead: &Dead<Parcel>, cx: &JobContext) -> JobResult {
    let effect = format!(
        "{kind} for {} in {}: {}",
        dead.job.0, dead.queue, dead.error
    );
    cx.state::<Effects>()?.add(&effect);
    Ok(())
}

/// Two jobs have died, and their follow-ups wait. Two others have not run yet.
async fn write_follow_ups(side: &Side) -> Result {
    for queue in ["died", "dying"] {
        let parcel = |name: &str| {
            let parcel = side.queue.enqueue(Parcel(name.into()));
            parcel.queue(side.name(queue))
        };
        parcel("book").await?;
        parcel("vase").on_dead::<Ticket>().await?;
    }

    let have_died = || async { Ok(dead_letters(side, "died").await? == 2) };
    let worker = side.worker(&side.name("died"));
    work(worker, until("two dead letters", have_died)).await
}

/// One worker serves both forms, since a follow-up has the queue of its type.
async fn read_follow_ups(sides: &[Side; 2]) -> Result {
    let effects = Effects::default();
    let mut worker = sides[1].worker("follow-ups").state(effects.clone());
    let mut expected = Vec::new();
    for side in sides {
        for (queue, role) in [("died", "writer"), ("dying", "reader")] {
            let queue = side.name(queue);
            expected.push(format!("refund for book in {queue}: lost by {role}"));
            expected.push(format!("ticket for vase in {queue}: lost by {role}"));
            worker = worker.queue(queue, 1);
        }
    }

    let have_run = || ready(Ok(effects.all().len() >= expected.len()));
    work(worker, until("the follow-ups", have_run)).await?;

    let mut effects = effects.all();
    effects.sort();
    expected.sort();
    assert_eq!(effects, expected);
    Ok(())
}

/// A job that has an effect when it succeeds.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "compat.chore", output = String)]
enum Chore {
    Plain(String),
    /// Estimates ten units more than this from both budgets, and corrects that.
    Spend(u64),
    /// Enqueues a job with its own unique key, and stays in its queue.
    FirstPage,
    /// Fails for the writer, with a retry after weeks.
    Failing,
    Parent,
    /// Dies for the writer.
    Child,
    /// Receives the signal `first`, and starts afresh as the next variant.
    FirstSignal,
    SecondSignal,
    /// Commits a receipt in a step, which then fails for the writer.
    Receipt,
}

impl Chore {
    fn enqueue(self, side: &Side, queue: &str) -> Enqueue {
        side.queue.enqueue(self).queue(side.name(queue))
    }
}

impl OutputHandler for Chore {
    async fn run(self, cx: JobContext) -> Output<String> {
        let side = cx.state::<Side>()?;
        let effects = cx.state::<Effects>()?;
        let is_writer = side.role == "writer";

        let effect = match self {
            Self::Plain(name) => name,
            Self::Spend(units) => {
                let spent = cx.spend_all(&["set", "declared"], units + 10).await?;
                spent.correct(units).await;
                format!("spent {units}")
            }
            Self::FirstPage => {
                let next = Self::Plain("second page".into()).enqueue(side, "keys");
                next.unique_key("pages").await?;
                effects.add("first page");
                return Err(JobError::snooze(WEEKS));
            }
            Self::Failing if is_writer => {
                effects.add("failed");
                return Err(JobError::retry_in(WEEKS, "the index is down"));
            }
            Self::Failing => "retried".into(),
            Self::Parent => {
                let child = Self::Child.enqueue(side, "children");
                format!("parent of {}", cx.call::<String>("child", child).await?)
            }
            Self::Child if is_writer => {
                effects.add("child died");
                let deaths = effects.all().len();
                return Err(JobError::permanent(format!("death {deaths}")));
            }
            Self::Child => "child".into(),
            Self::FirstSignal => {
                cx.wait_for::<()>(&side.name("first"), WEEKS).await?;
                return cx.restart(Self::SecondSignal);
            }
            Self::SecondSignal => {
                let restarted = || async {
                    effects.add("restarted");
                    JobResult::Ok(())
                };
                cx.step("restarted", restarted).await?;
                cx.wait_for::<()>(&side.name("second"), WEEKS).await?;
                match cx.wait_for::<()>(&side.name("first"), WEEKS).await {
                    Ok(_) => "got a signal twice".into(),
                    Err(error) => error.to_string(),
                }
            }
            Self::Receipt => {
                let book = || async {
                    let is_new = side.once(&cx, "booking").await?;
                    if is_writer {
                        effects.add("booked");
                        return Err(JobError::snooze(SECOND * 3));
                    }
                    Ok(is_new)
                };
                format!("is new: {}", cx.step("book", book).await?)
            }
        };

        effects.add(&effect);
        Ok(effect)
    }
}

/// Returns what the groups `acme`, `globex` and `initech` have spent of a limit's budget.
async fn spent(side: &Side, limit: &str) -> Result<Vec<u64>> {
    let mut spent = Vec::new();
    for group in ["acme", "globex", "initech"] {
        spent.push(side.queue.budget(limit, group).await?.used);
    }
    Ok(spent)
}

async fn until_spent(side: &Side, expected: [u64; 3]) -> Result {
    for limit in ["set", "declared"] {
        let is_spent = || async { Ok(spent(side, limit).await? == expected) };
        until(&format!("{expected:?} units of `{limit}`"), is_spent).await?;
    }
    Ok(())
}

fn spend(side: &Side, group: &str, units: u64) -> Enqueue {
    Chore::Spend(units).enqueue(side, "budgets").group(group)
}

/// `acme` has room left, `globex` has its own budget, and a job of `initech` waits for units.
async fn write_budgets(side: &Side) -> Result {
    if is_sqs(&side.queue) {
        return Ok(());
    }

    let queue = &side.queue;
    let limit = Limit::new([side.name("budgets")]).budget("100/30d".parse()?);
    queue.set_limit("set", limit).await?;
    queue
        .set_budget("set", "globex", "500/30d".parse()?)
        .await?;

    let effects = Effects::default();
    let worker = side.worker(&side.name("budgets")).state(effects.clone());
    work(worker, async {
        for (group, units) in [("acme", 60), ("globex", 300), ("initech", 80)] {
            spend(side, group, units).await?;
        }
        until("three jobs", || ready(Ok(effects.all().len() == 3))).await?;
        until_spent(side, [60, 300, 80]).await?;

        spend(side, "initech", 50).await?;
        let is_held = || async { Ok(queue.budget("set", "initech").await?.held_until.is_some()) };
        until("the refusal", is_held).await?;
        until_spent(side, [60, 300, 80]).await
    })
    .await
}

async fn read_budgets(side: &Side) -> Result {
    if is_sqs(&side.queue) {
        return Ok(());
    }

    let queue = &side.queue;
    assert_eq!(spent(side, "set").await?, [60, 300, 80]);
    let globex = queue.budget("set", "globex").await?;
    assert_eq!((globex.is_own, globex.budget), (true, "500/30d".parse()?));
    assert!(queue.budget("set", "initech").await?.held_until.is_some());

    // The first two fit exactly.
    spend(side, "acme", 30).await?;
    spend(side, "globex", 190).await?;
    queue
        .set_budget("set", "initech", "200/30d".parse()?)
        .await?;

    let effects = Effects::default();
    let worker = side.worker(&side.name("budgets")).state(effects.clone());
    work(worker, async {
        until("three jobs", || ready(Ok(effects.all().len() >= 3))).await?;
        until_spent(side, [90, 490, 130]).await
    })
    .await?;

    let mut effects = effects.all();
    effects.sort();
    assert_eq!(effects, ["spent 190", "spent 30", "spent 50"]);
    Ok(())
}

fn change(side: &Side, job: Chore) -> Enqueue {
    let job = job.enqueue(side, "changes").unique_key("row");
    job.unique_until_started()
}

/// A member of a batch waits for its unique key, and so does a job that the holder of the key has
/// enqueued. A job that is unique until started waits for its retry.
async fn write_keys(side: &Side) -> Result {
    if !can_look_up(side) {
        return Ok(());
    }

    change(side, Chore::Failing).await?;
    assert_eq!(effects_of(side, "changes", 1).await?, ["failed"]);

    let page = Chore::FirstPage.enqueue(side, "keys").unique_key("pages");
    side.leave_note("page", page.await?.id().to_string())
        .await?;
    assert_eq!(effects_of(side, "keys", 1).await?, ["first page"]);

    let export = |name: &str| {
        let job = Chore::Plain(name.into()).enqueue(side, "keys");
        job.unique_key("export")
    };
    let holder = export("holder").delay(WEEKS).await?.id();
    side.leave_note("holder", holder.to_string()).await?;
    let batch = side.queue.batch("export");
    let batch = batch.on_success(Chore::Plain("exported".into()).enqueue(side, "keys"));
    batch.enqueue_all([export("member")]).await?;
    Ok(())
}

async fn read_keys(side: &Side) -> Result {
    if !can_look_up(side) {
        return Ok(());
    }

    // A new job brings the retry forward.
    change(side, Chore::Plain("changed".into())).await?;
    assert_eq!(
        effects_of(side, "changes", 2).await?,
        ["retried", "changed"]
    );

    // Before a worker starts. A job that has waited for a day checks its key only once a minute.
    for holder in ["page", "holder"] {
        let id = side.note(holder).await?.parse()?;
        side.queue.job(side.name("keys"), id).cancel().await?;
    }
    let mut effects = effects_of(side, "keys", 3).await?;
    effects.sort();
    assert_eq!(effects, ["exported", "member", "second page"]);
    Ok(())
}

async fn retry_dead(side: &Side, queue: &str) -> Result {
    let queue = QueueName::new(side.name(queue))?;
    let inspect = side.queue.inspect()?;
    assert_eq!(inspect.requeue_dead(&queue, Selection::All).await?, 1);
    Ok(())
}

/// A parent has died of its child. The child was then retried by itself, and has died again.
async fn write_parent(side: &Side) -> Result {
    if !can_look_up(side) {
        return Ok(());
    }

    let parent = Chore::Parent
        .enqueue(side, "parents")
        .tracked(WEEKS)
        .await?;
    side.leave_note("parent", parent.id().to_string()).await?;

    let have_died = || async {
        Ok(dead_letters(side, "parents").await? == 1 && dead_letters(side, "children").await? == 1)
    };
    let worker = side.worker(&side.name("parents"));
    let worker = worker.queue(side.name("children"), 1);
    work(worker.state(Effects::default()), async {
        until("the death of the parent", have_died).await?;
        retry_dead(side, "children").await?;
        until("the second death of the child", have_died).await
    })
    .await
}

async fn read_parent(side: &Side) -> Result {
    if !can_look_up(side) {
        return Ok(());
    }

    retry_dead(side, "parents").await?;
    let id = side.note("parent").await?.parse()?;
    let parent = side.queue.job(side.name("parents"), id);

    let effects = Effects::default();
    let worker = side.worker(&side.name("parents"));
    let worker = worker.queue(side.name("children"), 1);
    work(worker.state(effects.clone()), async {
        let has_run = || ready(Ok(effects.has("parent of child")));
        until("the retry of the parent", has_run).await?;
        assert_eq!(parent.result::<String>(PATIENCE).await?, "parent of child");
        Ok(())
    })
    .await?;

    assert_eq!(effects.all(), ["child", "parent of child"]);
    Ok(())
}

/// A job has received a signal, has started afresh, and waits for another one.
async fn write_signals(side: &Side) -> Result {
    if side.has_waits() {
        let now = UNIX_EPOCH.elapsed()?.as_millis();
        side.leave_note("signal sent at", now.to_string()).await?;
        side.queue.signal(side.name("first"), ()).await?;
        let job = Chore::FirstSignal;
        start(side, "signals", job, &["restarted"], "signal:").await?;
    }
    Ok(())
}

async fn read_signals(side: &Side) -> Result {
    if side.has_waits() {
        side.queue.signal(side.name("second"), ()).await?;
        let effects = effects_of(side, "signals", 1).await?;

        // The job knows the first signal by a hash of its time, which opening a fixture moves.
        let sent_at = Duration::from_millis(side.note("signal sent at").await?.parse()?);
        if (UNIX_EPOCH + sent_at).elapsed()? < Duration::from_hours(24) {
            assert!(effects[0].contains("has got the signal"), "{effects:?}");
        }
    }
    Ok(())
}

async fn write_receipt(side: &Side) -> Result {
    if side.has_receipts() {
        Chore::Receipt.enqueue(side, "receipts").await?;
        effects_of(side, "receipts", 1).await?;
    }
    Ok(())
}

async fn read_receipt(side: &Side) -> Result {
    if side.has_receipts() {
        assert_eq!(effects_of(side, "receipts", 1).await?, ["is new: false"]);
    }
    Ok(())
}

/// PostgreSQL has the tags of these jobs in its index. They also have no time limit.
async fn write_tags(side: &Side) -> Result {
    if !can_look_up(side) {
        return Ok(());
    }

    for (name, tag) in [("a", "gone"), ("b", "kept"), ("c", "gone")] {
        let job = Chore::Plain(name.into()).enqueue(side, "tagged");
        job.tag(tag).tag("all").timeout(Duration::MAX).await?;
    }
    Ok(())
}

async fn read_tags(side: &Side) -> Result {
    if !can_look_up(side) {
        return Ok(());
    }

    let tagged = |tag: &str| side.queue.jobs().queue(side.name("tagged")).tag(tag);
    assert_eq!(tagged("all").count().await?, 3);
    assert_eq!(tagged("gone").cancel().await?.done, 2);
    assert_eq!(effects_of(side, "tagged", 1).await?, ["b"]);
    Ok(())
}
