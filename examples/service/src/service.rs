use axum::{Router, extract::State, http::StatusCode, routing::post};
use goqueue::{BoxError, middleware::default_stack, prelude::*, web::{Access, Dashboard}};
use std::{env, sync::{Arc, Mutex}};

#[derive(serde::Serialize, serde::Deserialize, Job)]
#[job(name = "mail.welcome", queue = "mail", timeout = "30s")]
struct WelcomeMail { email: String }

impl Handler for WelcomeMail {
    async fn handle(self, cx: JobContext) -> JobResult {
        cx.state::<Mailer>()?.send(self.email)?; // an error is retried
        Ok(())
    }
}

/// Stands for your mail client.
#[derive(Clone, Default)]
struct Mailer { sent: Arc<Mutex<Vec<String>>> }

impl Mailer {
    fn send(&self, email: String) -> Result<(), BoxError> {
        self.sent.lock().map_err(|_| "the mailer has panicked")?.push(email);
        tracing::info!("welcome mail sent");
        Ok(())
    }
}

/// Stores the user and the job, or neither.
async fn sign_up(pool: &Pool, queue: &Queue, email: String) -> Result<(), BoxError> {
    let mut tx = pool.begin().await?;
    sqlx::query(INSERT_USER).bind(&email).execute(&mut *tx).await?;
    queue.enqueue_in(&mut tx, WelcomeMail { email }).await?;
    Ok(tx.commit().await?)
}

async fn post_user(State((pool, queue)): State<(Pool, Queue)>, email: String) -> StatusCode {
    match sign_up(&pool, &queue, email).await {
        Ok(()) => StatusCode::CREATED,
        Err(error) => {
            tracing::error!("cannot sign up: {error}");
            StatusCode::INTERNAL_SERVER_ERROR
        }
    }
}

/// How many jobs run at once. Each may hold a connection of the pool, so the pool has one for
/// each slot and more for requests. Otherwise, a backlog of jobs makes the requests wait.
const SLOTS: u32 = 8;
const CONNECTIONS: u32 = SLOTS + 8;

/// `main` and the test share this, so the test notices missing state or a missing queue.
fn worker(queue: &Queue, mailer: Mailer) -> goqueue::WorkerBuilder {
    default_stack(Worker::builder(queue)).concurrency(SLOTS as usize).state(mailer)
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    tracing_subscriber::fmt().init(); // without this, failed jobs print nothing

    let url = env::var("DATABASE_URL").map_err(|_| "set DATABASE_URL")?;
    let pool: Pool = sqlx::pool::PoolOptions::new().max_connections(CONNECTIONS).connect(&url).await?;
    let users = "CREATE TABLE IF NOT EXISTS users (email VARCHAR(255) PRIMARY KEY)";
    sqlx::query(users).execute(&pool).await?; // stands for your migrations
    let config = Config::load()?; // goqueue.toml, then the variables GOQUEUE_*
    let queue = Queue::new(Driver::with_pool(pool.clone(), &config).await?);

    let worker = worker(&queue, Mailer::default()).state(pool.clone()).build()?;
    let address = env::var("LISTEN").unwrap_or("127.0.0.1:3000".into());
    let listener = tokio::net::TcpListener::bind(address).await?;
    let access = Access::local_at(format!("http://{}/jobs", listener.local_addr()?)); // prints a link
    let routes = Router::new()
        .route("/users", post(post_user))
        .nest_service("/jobs", Dashboard::new(&queue, access))
        .with_state((pool, queue));

    // Ctrl-C or SIGTERM stops both, and `main` waits for their requests and jobs.
    let server = axum::serve(listener, routes).with_graceful_shutdown(shutdown_signal());
    let worker = worker.run_until(shutdown_signal());
    tokio::try_join!(
        async { server.await.map_err(BoxError::from) },
        async { worker.await.map_err(BoxError::from) },
    )?;
    Ok(())
}

#[tokio::test]
async fn a_new_user_is_welcomed() -> Result<(), BoxError> {
    let (test, mailer) = (goqueue::testing::TestQueue::new(), Mailer::default());
    test.queue().enqueue(WelcomeMail { email: "new@example.com".into() }).await?;
    test.drain_with(worker(test.queue(), mailer.clone())).await?;
    assert_eq!(*mailer.sent.lock().unwrap(), ["new@example.com"]);
    Ok(())
}
