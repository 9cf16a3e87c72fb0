//! Everything that a release has stored is there, and runs once and in order.

use goqueue_compat::{Backend, Store, scenario};

macro_rules! fixtures {
    ($release:literal, has_state: $has_state:literal, $($test:ident: $backend:ident,)+) => {$(
        #[tokio::test]
        async fn $test() -> scenario::Result {
            let store = Store::restore(Backend::$backend, $release).await?;
            scenario::read(&store.settings(), $has_state).await
        }
    )+};
}

fixtures! {
    "2e040dc", has_state: false,
    redis_of_2e040dc: Redis,
    mysql_of_2e040dc: Mysql,
    sqs_of_2e040dc: Sqs,
    sqs_fifo_of_2e040dc: SqsFifo,
}

fixtures! {
    "97d18a0", has_state: true,
    redis_of_97d18a0: Redis,
    mysql_of_97d18a0: Mysql,
    postgres_of_97d18a0: Postgres,
    sqlite_of_97d18a0: Sqlite,
    sqs_of_97d18a0: Sqs,
    sqs_fifo_of_97d18a0: SqsFifo,
}

fixtures! {
    "7ee8061", has_state: true,
    redis_of_7ee8061: Redis,
    mysql_of_7ee8061: Mysql,
    postgres_of_7ee8061: Postgres,
    sqlite_of_7ee8061: Sqlite,
    sqs_of_7ee8061: Sqs,
    sqs_fifo_of_7ee8061: SqsFifo,
}

macro_rules! features {
    ($dir:literal, $($test:ident: $backend:ident,)+) => {$(
        #[tokio::test]
        async fn $test() -> scenario::Result {
            let store = Store::restore(Backend::$backend, $dir).await?;
            scenario::features::read(&store.settings()).await
        }
    )+};
}

features! {
    "7ee8061/features",
    redis_features_of_7ee8061: Redis,
    mysql_features_of_7ee8061: Mysql,
    postgres_features_of_7ee8061: Postgres,
    sqlite_features_of_7ee8061: Sqlite,
    sqs_features_of_7ee8061: Sqs,
    sqs_fifo_features_of_7ee8061: SqsFifo,
}
