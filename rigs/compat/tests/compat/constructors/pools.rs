//! A queue on the program's own pool, as the guide on transactions creates it.

use axum::{body::Body, http::Request};
use goqueue::{
    mysql::{
        MysqlDeadLetters,
        sqlx::{self, MySqlPool, PgPool},
    },
    postgres::PostgresDriver,
    prelude::*,
    sqlite::{SqliteDriver, rusqlite, store_in},
    web::{Access, Dashboard},
};
use goqueue_compat::{Backend, scenario::Result};
use tower::ServiceExt;

use super::{
    columns::{Place, SECRET, Task},
    on_mysql_pool, on_postgres_pool, with_warnings,
};

const ORDER: &str = "INSERT INTO orders (id) VALUES (7)";

/// Stores an order and its job in one transaction.
async fn take_order(backend: Backend, config: &Config, payload: &str) -> Result<Queue> {
    let (url, job) = (config.driver.expose(), Task(payload.into()));
    if backend == Backend::Sqlite {
        let driver = SqliteDriver::connect(config).await?;
        let mut connection = rusqlite::Connection::open(driver.path())?;
        let queue = Queue::new(driver);
        let tx = connection.transaction()?;
        tx.execute(ORDER, [])?;
        store_in(&tx, queue.enqueue(job))?;
        tx.commit()?;
        Ok(queue)
    } else if backend == Backend::Mysql {
        let queue = on_mysql_pool(config).await?;
        let mut tx = MySqlPool::connect(url).await?.begin().await?;
        sqlx::query(ORDER).execute(&mut *tx).await?;
        queue.enqueue(job).store_in(&mut tx).await?;
        tx.commit().await?;
        Ok(queue)
    } else {
        let queue = on_postgres_pool(config).await?;
        let mut tx = PgPool::connect(url).await?.begin().await?;
        sqlx::query(ORDER).execute(&mut *tx).await?;
        queue.enqueue(job).store_in(&mut tx).await?;
        tx.commit().await?;
        Ok(queue)
    }
}

#[tokio::test]
async fn a_transaction_stores_no_plain_payload_and_earlier_ones_still_run() -> Result {
    for backend in [Backend::Postgres, Backend::Mysql, Backend::Sqlite] {
        let place = Place::new(Some(backend)).await?;
        let store = place.jobs.as_ref().ok_or("no store")?;
        store
            .execute("CREATE TABLE orders (id INTEGER)".into())
            .await?;
        take_order(backend, &place.config("retry")?, "an-earlier-payload").await?;
        let mut config = place.config("encryption")?;
        config.finished.keep = Some(std::time::Duration::from_secs(3600));
        let queue = take_order(backend, &config, SECRET).await?;
        assert!(
            place.shows("an-earlier-payload", &queue).await?,
            "{backend:?}"
        );
        assert!(!place.shows(SECRET, &queue).await?, "{backend:?}");

        let (sender, mut runs) = tokio::sync::mpsc::unbounded_channel();
        let worker = Worker::builder(&queue).only_registered().concurrency(1);
        let worker = worker.handle(move |job: Task, _| async move { sender.send(job.0) });
        worker.build()?.drain().await?;
        assert_eq!(
            [runs.try_recv()?, runs.try_recv()?],
            ["an-earlier-payload", SECRET]
        );
        assert_eq!(queue.finished().await?.items.len(), 2);
        assert!(!place.shows(SECRET, &queue).await?, "{backend:?}");
    }
    Ok(())
}

#[tokio::test]
async fn state_records_are_not_left_behind() -> Result {
    let place = Place::new(Some(Backend::Postgres)).await?;
    let mut config = place.config("state")?;
    let elsewhere = config.state.take();
    let before = on_postgres_pool(&config).await?;
    before.enqueue(Task(String::new())).await?;
    let worker = Worker::builder(&before).handle(|_: Task, _| async { JobResult::Ok(()) });
    worker.only_registered().build()?.drain().await?;
    // The statistics of that worker are no reason to refuse.
    config.state = elsewhere.clone();
    on_postgres_pool(&config).await?;
    before.pause("mail").await?;

    config.state = elsewhere;
    let error = on_postgres_pool(&config).await.unwrap_err().to_string();
    assert!(
        error.contains("`state.url`") && error.contains("has state records"),
        "{error}"
    );

    // Once another program uses `state.url`, this one has to follow.
    Queue::connect(&config).await?.pause("other").await?;
    assert!(
        on_postgres_pool(&config)
            .await?
            .paused("other")
            .await?
            .is_some()
    );

    config.state = Some(config.driver.clone());
    assert!(
        on_postgres_pool(&config)
            .await?
            .paused("mail")
            .await?
            .is_some()
    );
    Ok(())
}

#[tokio::test]
async fn a_pool_with_a_password_callback_has_further_backends() -> Result {
    let place = Place::new(Some(Backend::Postgres)).await?;
    let url = place.config("state")?.driver;
    let pool = PgPool::connect(url.expose()).await?;
    let mut config = super::without_url(&place.config("state")?)
        .with_password(|| async { Ok(String::from("unused")) });
    config.finished = Config::from_toml("finished = { keep = '1d', url = 'memory://' }")?.finished;
    let queue = Queue::new(PostgresDriver::with_pool(pool, &config).await?);
    queue.enqueue(Task(String::new())).await?;
    let worker = Worker::builder(&queue).handle(|_: Task, _| async { JobResult::Ok(()) });
    worker.only_registered().build()?.drain().await?;
    assert_eq!(queue.finished().await?.items.len(), 1);
    let for_sink = queue
        .config()
        .clone()
        .with_driver("postgres://sink:own@elsewhere");
    assert!(
        for_sink
            .password("postgres", Some("/run/secret".as_ref()))?
            .is_none()
    );
    let own = Queue::connect(&Config::default().with_driver(url)).await?;
    assert_eq!(own.finished().await?.items.len(), 0);
    Ok(())
}

#[tokio::test]
async fn the_url_of_another_database_is_named() -> Result {
    let config = Place::new(Some(Backend::Postgres)).await?.config("retry")?;
    let pool = PgPool::connect(config.driver.expose()).await?;
    let (driver, warnings) = with_warnings(PostgresDriver::with_pool(pool.clone(), &config)).await;
    assert_eq!(
        (&Queue::new(driver?).config().driver, &*warnings),
        (&config.driver, "")
    );

    let other = config.with_driver("postgres://localhost/another");
    let (driver, warnings) = with_warnings(PostgresDriver::with_pool(pool, &other)).await;
    assert!(warnings.contains("does not apply `driver`"), "{warnings}");
    assert_eq!(
        Queue::new(driver?).config().driver,
        Config::default().driver
    );
    Ok(())
}

#[tokio::test]
async fn a_sink_has_the_keys_of_its_queue_but_not_its_other_backends() -> Result {
    let mut config = Place::new(Some(Backend::Mysql))
        .await?
        .config("encryption")?;
    let pool = MySqlPool::connect(config.driver.expose()).await?;
    config = config.with_driver("redis://localhost");
    config.state = Some("unknown://".into());
    let (sink, warnings) = with_warnings(MysqlDeadLetters::with_pool(pool, &config)).await;
    assert_eq!(warnings, "");
    let queue = Queue::new(sink?.driver().clone());
    let job = queue.enqueue(Task(SECRET.into())).into_new_job()?;
    assert!(!String::from_utf8_lossy(&job.body).contains(SECRET));
    Ok(())
}

#[tokio::test]
async fn the_dashboard_shows_the_log_of_a_pool() -> Result {
    let config = Place::new(Some(Backend::Mysql)).await?.config("retry")?;
    let message = goqueue::log::NewMessage::new("id", "{}", "key");
    let log = goqueue::log::Log::connect(&config).await?;
    log.publish("paid-orders", [message]).await?;
    let dashboard = Dashboard::new(&on_mysql_pool(&config).await?, Access::unguarded());
    for (path, expected) in [("/", "view=log"), ("/?view=log", "paid-orders")] {
        let request = Request::get(path)
            .header("host", "localhost")
            .body(Body::empty())?;
        let body = Body::new(dashboard.clone().oneshot(request).await?.into_body());
        let page = axum::body::to_bytes(body, usize::MAX).await?;
        assert!(String::from_utf8_lossy(&page).contains(expected), "{path}");
    }
    Ok(())
}
