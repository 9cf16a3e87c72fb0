//! DBOS, with workflows that have steps or a child. `goqueue-bench` runs this program with a task.

#[path = "../../harness.rs"]
mod harness;

use std::time::Duration;

use dbos::{
    Config, DBOS, EngineOnly, Enqueue, QueueConflict, QueueOptions, StartOptions, WorkflowRef,
};
use harness::{Contender, Outcome, STEPS, Task, WITH_CHILD, ran};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

/// A queue starts its workflows one after the other, each with a commit. So several queues are
/// faster than one.
const QUEUES: usize = 16;
/// The workflows of each queue that run at a time. Only a poll fills a free slot, so all queues
/// together need many more slots than goqueue, and frequent polls.
const WORKER_CONCURRENCY: i32 = 100;
const POLLING_INTERVAL: Duration = Duration::from_millis(10);
/// As for the other peers. A pool of 50 was no faster.
const CONNECTIONS: u32 = 20;

#[derive(Serialize, Deserialize)]
struct Input {
    text: String,
}

#[derive(Clone)]
struct Dbos {
    instance: DBOS,
    workflow: WorkflowRef<Input, (), EngineOnly>,
}

async fn three_steps(_: Input) -> dbos::Result<()> {
    for name in STEPS {
        dbos::step(name, || async { dbos::Result::<u32>::Ok(1) }).await?;
    }
    ran();
    Ok(())
}

/// Runs the child directly, which is faster than through a queue: its result then needs no polling.
async fn parent(child: WorkflowRef<(), u32, EngineOnly>) -> dbos::Result<()> {
    child.run(()).await?;
    ran();
    Ok(())
}

fn queue(number: usize) -> String {
    format!("bench{}", number % QUEUES)
}

impl Dbos {
    async fn launch(task: &Task, is_worker: bool) -> Outcome<Self> {
        let instance = DBOS::new(Config {
            app_version: Some("1".into()),
            max_connections: CONNECTIONS,
            listen_queues: (!is_worker).then(Vec::new),
            ..Config::new("bench", &task.url)
        });
        let workflow = if task.queue.ends_with(WITH_CHILD) {
            let child = instance.register_workflow("child", |()| async { Ok(1) })?;
            instance.register_workflow("parent", move |_: Input| parent(child.clone()))?
        } else {
            instance.register_workflow("steps", three_steps)?
        };
        instance.launch().await?;
        Ok(Self { instance, workflow })
    }

    async fn enqueue_on(self, queue: String, text: String) -> Outcome {
        let options = StartOptions {
            queue: Some(Enqueue::new(&queue)),
            ..StartOptions::default()
        };
        self.workflow.start_with(Input { text }, options).await?;
        Ok(())
    }
}

impl Contender for Dbos {
    async fn open(task: &Task) -> Outcome<Self> {
        let producer = Self::launch(task, false).await?;
        for number in 0..QUEUES {
            let options = QueueOptions {
                worker_concurrency: Some(WORKER_CONCURRENCY),
                polling_interval: POLLING_INTERVAL,
                ..QueueOptions::default()
            };
            let (name, conflict) = (queue(number), QueueConflict::AlwaysUpdate);
            producer
                .instance
                .register_queue(&name, options, conflict)
                .await?;
        }
        Ok(producer)
    }

    async fn start(&self, task: &Task) -> Outcome {
        std::mem::forget(Self::launch(task, true).await?);
        Ok(())
    }

    async fn enqueue(&mut self, text: String) -> Outcome {
        self.clone().enqueue_on(queue(0), text).await
    }

    /// DBOS has no bulk call.
    async fn enqueue_all(&mut self, texts: Vec<String>) -> Outcome {
        let texts = texts.into_iter().enumerate();
        let calls = texts.map(|(number, text)| self.clone().enqueue_on(queue(number), text));
        let calls = JoinSet::from_iter(calls);
        calls.join_all().await.into_iter().collect()
    }
}

fn main() -> Outcome {
    harness::main(harness::measure::<Dbos>)
}
