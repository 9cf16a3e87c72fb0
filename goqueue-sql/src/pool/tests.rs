//! Tests of the pool, with a fake server that numbers its connections from 1.

use std::{future::pending, sync::Arc};

use super::*;

const SECOND: Duration = Duration::from_secs(1);
/// How long a server with a limit takes to answer a new connection.
const LOGIN: Duration = Duration::from_millis(5);

#[derive(Default)]
struct Server {
    opened: u32,
    pings: u32,
    closed: Vec<u32>,
    is_silent: bool,
    /// How many connections it accepts, if it has a limit.
    most: Option<u32>,
    refused: u32,
    /// The runtime that has opened the last connection.
    runtime: Option<runtime::Id>,
}

type Shared = Arc<Mutex<Server>>;

#[derive(Debug, PartialEq)]
struct TooMany;

impl Connector for Shared {
    type Connection = (u32, Self);
    type Error = TooMany;

    async fn connect(&self) -> Result<Self::Connection, TooMany> {
        if self.lock().most.is_some() {
            sleep(LOGIN).await;
        }

        let mut server = self.lock();
        if server.most.is_some_and(|most| server.opened >= most) {
            server.refused += 1;
            return Err(TooMany);
        }

        server.opened += 1;
        server.runtime = Some(Handle::current().id());
        Ok((server.opened, Arc::clone(self)))
    }

    fn is_full(_: &TooMany) -> bool {
        true
    }

    async fn ping((_, server): &mut Self::Connection) -> bool {
        server.lock().pings += 1;
        let is_silent = server.lock().is_silent;
        !is_silent || pending().await
    }

    async fn close((number, server): Self::Connection) {
        server.lock().closed.push(number);
    }
}

/// Returns a pool whose connections 1 to 3 are idle.
async fn full() -> (Pool<Shared>, Shared) {
    let server = Shared::default();
    let limits = PoolLimits {
        max_connections: 3,
        ..PoolLimits::default()
    };
    let pool = Pool::new(Arc::clone(&server), limits);

    for connection in [get(&pool).await, get(&pool).await, get(&pool).await] {
        pool.release(connection);
    }

    (pool, server)
}

async fn get(pool: &Pool<Shared>) -> Pooled<Shared> {
    pool.acquire(SECOND).await.unwrap().unwrap()
}

/// Uses a connection, and returns its number.
async fn call(pool: &Pool<Shared>) -> u32 {
    let mut pooled = get(pool).await;
    let number = pooled.connection().0;
    pool.release(pooled);
    number
}

#[tokio::test(start_paused = true)]
async fn unused_connections_are_closed_and_busy_ones_are_not_pinged() {
    let (pool, server) = full().await;

    for _ in 0..150 {
        assert_eq!(call(&pool).await, 3);
        sleep(SECOND / 2).await;
    }

    assert_eq!(server.lock().closed, [1, 2]);
    assert_eq!(server.lock().pings, 0);
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_is_never_idle_is_closed_after_its_lifetime() {
    let (pool, server) = full().await;
    let busy = get(&pool).await;

    sleep(PoolLimits::default().max_lifetime).await;
    pool.release(busy);
    assert_eq!(call(&pool).await, 4);

    sleep(SECOND).await;
    assert_eq!(server.lock().closed, [1, 2, 3]);
}

#[tokio::test(start_paused = true)]
async fn a_silent_server_costs_one_ping() {
    let (pool, server) = full().await;
    let busy = get(&pool).await;
    server.lock().is_silent = true;
    sleep(TRUSTED_FOR).await;

    assert_eq!(call(&pool).await, 4);

    pool.release(busy);
    assert_eq!(call(&pool).await, 4);
    assert_eq!(server.lock().pings, 1);
}

#[tokio::test(start_paused = true)]
async fn abandoned_connections_are_in_use_until_all_are_discarded() {
    let (pool, server) = full().await;
    server.lock().is_silent = true;
    for _ in 0..3 {
        tokio::spawn(get(&pool).await.abandon(SECOND * 10));
    }

    assert!(pool.acquire(SECOND).await.unwrap().is_none());

    pool.discard_all();
    assert_eq!(call(&pool).await, 4);
}

#[tokio::test(start_paused = true)]
async fn dropped_connections_and_closed_pools_are_not_used_again() {
    let (pool, server) = full().await;

    drop(get(&pool).await);
    assert_eq!(call(&pool).await, 2);

    pool.close().await;
    assert_eq!(server.lock().closed, [1, 2]);
    assert!(pool.acquire(SECOND).await.unwrap().is_none());
}

/// Makes calls of 10 ms from several tasks, and returns how many connections were opened.
async fn opened_by(callers: usize, pause: Duration) -> u32 {
    let server = Shared::default();
    let pool = Pool::new(Arc::clone(&server), PoolLimits::default());

    let caller = async |_| {
        for _ in 0..20 {
            let connection = get(&pool).await;
            sleep(SECOND / 100).await;
            pool.release(connection);
            sleep(pause).await;
        }
    };

    join_all((0..callers).map(caller)).await;
    server.lock().opened
}

#[tokio::test(start_paused = true)]
async fn calls_that_coincide_share_two_connections_and_load_opens_more() {
    assert_eq!(opened_by(6, SECOND).await, 2);
    assert_eq!(opened_by(6, SECOND / 1_000).await, 6);
}

#[tokio::test(start_paused = true)]
async fn a_privilege_that_stays_missing_costs_few_logins() {
    let (pool, server) = full().await;
    for round in 1..=2 {
        for _ in 0..100 {
            let mut denied = get(&pool).await;
            pool.renew(&mut denied);
            pool.release(denied);
        }

        assert_eq!(server.lock().opened, 3 + RENEWALS.0 * round);
        sleep(RENEWALS.1).await;
    }
}

fn new_runtime() -> runtime::Runtime {
    let mut builder = runtime::Builder::new_current_thread();
    builder.enable_time().start_paused(true).build().unwrap()
}

#[test]
fn several_runtimes_share_connections_that_belong_to_none_of_them() {
    for age in [Duration::ZERO, CHECK_INTERVAL + SECOND] {
        let first = new_runtime();
        let second = new_runtime();
        let (pool, server) = first.block_on(async {
            let full = full().await;
            sleep(age).await;
            full
        });

        assert_eq!(second.block_on(call(&pool)), 4);
        assert_eq!(server.lock().runtime, BACKGROUND.as_ref().map(Handle::id));
        assert_eq!(first.block_on(call(&pool)), 4);

        drop((first, second));
        assert_eq!(new_runtime().block_on(call(&pool)), 4);
    }
}

#[test]
fn a_runtime_that_follows_one_that_has_ended_opens_its_own_connections() {
    let (pool, server) = new_runtime().block_on(full());
    let next = new_runtime();
    assert_eq!(next.block_on(call(&pool)), 4);
    assert_eq!(server.lock().runtime, Some(next.handle().id()));
}

/// Returns an empty pool of ten, whose server accepts this many connections.
fn limited(most: u32) -> (Pool<Shared>, Shared) {
    let server = Shared::default();
    server.lock().most = Some(most);
    (
        Pool::new(Arc::clone(&server), PoolLimits::default()),
        server,
    )
}

#[tokio::test(start_paused = true)]
async fn calls_take_turns_at_the_connections_that_a_full_server_allows() {
    let (pool, server) = limited(2);
    let caller = async |_| {
        for _ in 0..20 {
            let pooled = get(&pool).await;
            sleep(Duration::from_millis(10)).await;
            pool.release(pooled);
        }
    };

    // Together they take five times as long as any of them may wait.
    let began = Instant::now();
    join_all((0..50).map(caller)).await;
    let refused = u64::from(server.lock().refused);
    assert!(refused <= 8 + began.elapsed().as_secs(), "{refused}");

    server.lock().most = None;
    sleep(AFTER_REFUSAL).await;
    let held = join_all((0..10).map(|_| get(&pool))).await;
    assert_eq!((held.len(), server.lock().opened), (10, 10));
}

#[tokio::test(start_paused = true)]
async fn the_refusal_is_returned_if_no_connection_comes_free() {
    let (pool, _) = limited(0);
    for _ in 0..2 {
        let began = Instant::now();
        assert_eq!(pool.acquire(SECOND).await.unwrap_err(), TooMany);
        assert_eq!(began.elapsed(), LOGIN, "it has none to wait for");
    }

    let (pool, _) = limited(1);
    let _held = get(&pool).await;
    let began = Instant::now();
    assert_eq!(pool.acquire(3 * SECOND).await.unwrap_err(), TooMany);
    assert!(began.elapsed() >= 3 * SECOND);
}
