//! The driver's connections are lost, or lead to a server that has gone silent.

use futures_util::future::try_join_all;
use goqueue_core::driver::Driver;
use tokio::time::{pause, resume, timeout};

use super::{Database, shorthands::*};
use crate::server::Proxy;

/// Returns a driver with several idle connections through a proxy.
async fn through<D: Database>(database: &D, proxy: &Proxy) -> D::Driver {
    let url = database.url_through(proxy.port());
    let driver = D::driver(&database.config().with_driver(&*url)).await;
    try_join_all((0..5).map(|_| driver.ping())).await.unwrap();
    driver
}

pub async fn losing_all_connections_fails_at_most_one_call<D: Database>() {
    let database = D::create().await;
    let proxy = Proxy::to(database.address(), b"COMMIT").await;
    let driver = through(&database, &proxy).await;

    proxy.cut();
    proxy.restore();
    let mut errors = Vec::new();
    for _ in 0..5 {
        errors.extend(driver.push(vec![job("x")]).await.err());
    }

    assert!(
        errors.len() <= 1 && errors.iter().all(|error| error.is_transient()),
        "{errors:?}"
    );
    database.remove().await;
}

pub async fn one_timeout_is_enough_to_leave_a_silent_primary<D: Database>() {
    let database = D::create().await;
    let old = Proxy::to(database.address(), b"COMMIT").await;
    let address = Proxy::to(format!("127.0.0.1:{}", old.port()), b"COMMIT").await;
    let driver = through(&database, &address).await;

    old.slow_down(HANG * 100);
    // Skips the wait for the timeout.
    pause();
    assert!(driver.ping().await.unwrap_err().is_transient());
    resume();

    address.lead_to(database.address());
    // A second timeout would take longer than this.
    timeout(HANG, try_join_all((0..10).map(|_| driver.ping())))
        .await
        .unwrap()
        .unwrap();

    database.remove().await;
}
