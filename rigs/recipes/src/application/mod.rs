//! Tests the files `with_*.rs`, which `docs/src/existing-applications.md` shows.

mod with_actix_web;
mod with_own_pool;
mod with_producer;
mod with_sentry;

use std::{env, fs, time::Duration};

use actix_web::{App, http::StatusCode, test};
use goqueue::{
    Config, JobError, JobResult, Queue, Worker,
    driver::migration_sql,
    testing::{QueueExt, TestQueue},
    web::{Access, Dashboard},
};
use tokio::{sync::mpsc, task::spawn_blocking, time::timeout};

use crate::database::{Ping, Result, create, name};

mod with_tests {
    use shop_jobs::Index;

    use super::with_own_pool::queue_of;
    include!("with_tests.rs");
}

#[tokio::test]
async fn sentry_gets_a_dead_letter_and_no_retry() -> Result {
    let transport = sentry::test::TestTransport::new();
    let options = sentry::ClientOptions::new().dsn("https://key@sentry.invalid/1");
    let _guard = with_sentry::report_errors(options.transport(transport.clone()));
    let test = TestQueue::new();
    test.queue().enqueue(Ping).max_attempts(2).await?;
    let fail = async |_: Ping, _| JobResult::Err(JobError::from("no pong"));
    // Other tests of this process may log errors too.
    let events = || {
        let events = transport.fetch_and_clear_events().into_iter();
        let texts = events.map(|event| format!("{event:?}"));
        Vec::from_iter(texts.filter(|text| text.contains("no pong")))
    };
    test.drain_with(test.worker().handle(fail)).await?;
    assert_eq!(events(), [""; 0]);
    test.advance(Duration::from_secs(3_600));
    test.drain_with(test.worker().handle(fail)).await?;
    let events = events();
    assert!(
        events.len() == 1 && events[0].contains("job is dead"),
        "{events:?}"
    );
    Ok(())
}

#[tokio::test]
async fn actix_web_shows_the_dashboard_and_takes_its_forms() -> Result {
    let queue = Queue::connect_url("memory://").await?;
    queue.enqueue(Ping).await?;
    let dashboard = Dashboard::new(&queue, Access::password("secret"));
    let app = test::init_service(App::new().service(with_actix_web::jobs(dashboard))).await;
    let anonymous = test::TestRequest::get().uri("/jobs").to_request();
    let refusal = test::call_service(&app, anonymous).await;
    assert_eq!(refusal.status(), StatusCode::UNAUTHORIZED);
    assert!(refusal.headers().contains_key("www-authenticate"));

    let send = async |request: test::TestRequest| {
        let request = (request.uri("/jobs?queue=default"))
            .append_header(("authorization", "Basic OnNlY3JldA=="))
            .append_header(("host", "shop.test"))
            .append_header(("origin", "http://shop.test"));
        test::call_service(&app, request.to_request()).await
    };
    let page = test::read_body(send(test::TestRequest::get()).await).await;
    assert!(String::from_utf8(page.into())?.contains("ping"));
    let form = [("action", "pause"), ("queue", "default")];
    let answer = send(test::TestRequest::post().set_form(form)).await;
    assert_eq!(answer.status(), StatusCode::SEE_OTHER);
    let worker = Worker::builder(&queue).handle(async |_: Ping, _| JobResult::Ok(()));
    assert_eq!(worker.build()?.drain().await?.finished, 0);
    assert_eq!(queue.enqueued::<Ping>().await.len(), 1);
    Ok(())
}

#[tokio::test]
async fn the_tables_come_from_the_migrations_of_the_application() -> Result {
    let url = create("GOQUEUE_TEST_POSTGRES_URL").await?;
    let pool = sqlx::PgPool::connect(&url).await?;
    let by_hand = Config::from_toml("postgres.auto_migrate = false")?;
    let connect = || goqueue::postgres::PostgresDriver::with_pool(pool.clone(), &by_hand);
    assert!(connect().await.is_err());

    let folder = env::temp_dir().join(name());
    fs::create_dir(&folder)?;
    let sql = migration_sql(&Config::from_toml(&format!("driver = '{url}'"))?, 0)?;
    fs::write(folder.join("0042_goqueue.sql"), sql)?;
    let migrator = sqlx::migrate::Migrator::new(&*folder).await?;
    fs::remove_dir_all(folder)?;
    migrator.run(&pool).await?;
    connect().await?;
    with_tests::only_a_commit_enqueues(pool).await
}

#[tokio::test]
async fn a_worker_runs_the_job_of_a_producer_that_is_gone() -> Result {
    let url = create("GOQUEUE_TEST_POSTGRES_URL").await?;
    let queue = Queue::connect_url(&url).await?;
    let (ran, mut runs) = mpsc::unbounded_channel();
    let worker = Worker::builder(&queue).handle(move |_: Ping, _| async move { ran.send(()) });
    tokio::spawn(worker.build()?.run_until(std::future::pending::<()>()));
    spawn_blocking(move || with_producer::enqueue_and_return(&url, Ping)).await??;
    assert_eq!(
        timeout(Duration::from_secs(120), runs.recv()).await?,
        Some(())
    );
    Ok(())
}
