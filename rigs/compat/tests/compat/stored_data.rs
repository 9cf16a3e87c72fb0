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

fixtures! {
    "5a0aad8", has_state: true,
    redis_of_5a0aad8: Redis,
    mysql_of_5a0aad8: Mysql,
    postgres_of_5a0aad8: Postgres,
    sqlite_of_5a0aad8: Sqlite,
    sqs_of_5a0aad8: Sqs,
    sqs_fifo_of_5a0aad8: SqsFifo,
}

fixtures! {
    "f315806", has_state: true,
    redis_of_f315806: Redis,
    mysql_of_f315806: Mysql,
    postgres_of_f315806: Postgres,
    sqlite_of_f315806: Sqlite,
    sqs_of_f315806: Sqs,
    sqs_fifo_of_f315806: SqsFifo,
}

fixtures! {
    "41cc11cd", has_state: true,
    redis_of_41cc11cd: Redis,
    mysql_of_41cc11cd: Mysql,
    postgres_of_41cc11cd: Postgres,
    sqlite_of_41cc11cd: Sqlite,
    sqs_of_41cc11cd: Sqs,
    sqs_fifo_of_41cc11cd: SqsFifo,
}

fixtures! {
    "78cbc5f9", has_state: true,
    redis_of_78cbc5f9: Redis,
    mysql_of_78cbc5f9: Mysql,
    postgres_of_78cbc5f9: Postgres,
    sqlite_of_78cbc5f9: Sqlite,
    sqs_of_78cbc5f9: Sqs,
    sqs_fifo_of_78cbc5f9: SqsFifo,
}

fixtures! {
    "8ae1635b", has_state: true,
    redis_of_8ae1635b: Redis,
    mysql_of_8ae1635b: Mysql,
    postgres_of_8ae1635b: Postgres,
    sqlite_of_8ae1635b: Sqlite,
    sqs_of_8ae1635b: Sqs,
    sqs_fifo_of_8ae1635b: SqsFifo,
}

fixtures! {
    "f667c7e4", has_state: true,
    redis_of_f667c7e4: Redis,
    mysql_of_f667c7e4: Mysql,
    postgres_of_f667c7e4: Postgres,
    sqlite_of_f667c7e4: Sqlite,
    sqs_of_f667c7e4: Sqs,
    sqs_fifo_of_f667c7e4: SqsFifo,
}

fixtures! {
    "5d815bab", has_state: true,
    redis_of_5d815bab: Redis,
    mysql_of_5d815bab: Mysql,
    postgres_of_5d815bab: Postgres,
    sqlite_of_5d815bab: Sqlite,
    sqs_of_5d815bab: Sqs,
    sqs_fifo_of_5d815bab: SqsFifo,
}

macro_rules! features {
    ($dir:literal, $scenario:ident, $($test:ident: $backend:ident,)+) => {$(
        #[tokio::test]
        async fn $test() -> scenario::Result {
            let store = Store::restore(Backend::$backend, $dir).await?;
            scenario::$scenario::read(&store.settings()).await
        }
    )+};
}

features! {
    "7ee8061/features", features,
    redis_features_of_7ee8061: Redis,
    mysql_features_of_7ee8061: Mysql,
    postgres_features_of_7ee8061: Postgres,
    sqlite_features_of_7ee8061: Sqlite,
    sqs_features_of_7ee8061: Sqs,
    sqs_fifo_features_of_7ee8061: SqsFifo,
}

features! {
    "5a0aad8/features", features,
    redis_features_of_5a0aad8: Redis,
    mysql_features_of_5a0aad8: Mysql,
    postgres_features_of_5a0aad8: Postgres,
    sqlite_features_of_5a0aad8: Sqlite,
    sqs_features_of_5a0aad8: Sqs,
    sqs_fifo_features_of_5a0aad8: SqsFifo,
}

features! {
    "5a0aad8/suspended", suspended,
    redis_suspended_of_5a0aad8: Redis,
    mysql_suspended_of_5a0aad8: Mysql,
    postgres_suspended_of_5a0aad8: Postgres,
    sqlite_suspended_of_5a0aad8: Sqlite,
    sqs_suspended_of_5a0aad8: Sqs,
    sqs_fifo_suspended_of_5a0aad8: SqsFifo,
}

features! {
    "f315806/features", features,
    redis_features_of_f315806: Redis,
    mysql_features_of_f315806: Mysql,
    postgres_features_of_f315806: Postgres,
    sqlite_features_of_f315806: Sqlite,
    sqs_features_of_f315806: Sqs,
    sqs_fifo_features_of_f315806: SqsFifo,
}

features! {
    "f315806/suspended", suspended,
    redis_suspended_of_f315806: Redis,
    mysql_suspended_of_f315806: Mysql,
    postgres_suspended_of_f315806: Postgres,
    sqlite_suspended_of_f315806: Sqlite,
    sqs_suspended_of_f315806: Sqs,
    sqs_fifo_suspended_of_f315806: SqsFifo,
}

features! {
    "f315806/journals", journals,
    redis_journals_of_f315806: Redis,
    mysql_journals_of_f315806: Mysql,
    postgres_journals_of_f315806: Postgres,
    sqlite_journals_of_f315806: Sqlite,
    sqs_journals_of_f315806: Sqs,
}

features! {
    "41cc11cd/features", features,
    redis_features_of_41cc11cd: Redis,
    mysql_features_of_41cc11cd: Mysql,
    postgres_features_of_41cc11cd: Postgres,
    sqlite_features_of_41cc11cd: Sqlite,
    sqs_features_of_41cc11cd: Sqs,
    sqs_fifo_features_of_41cc11cd: SqsFifo,
}

features! {
    "41cc11cd/suspended", suspended,
    redis_suspended_of_41cc11cd: Redis,
    mysql_suspended_of_41cc11cd: Mysql,
    postgres_suspended_of_41cc11cd: Postgres,
    sqlite_suspended_of_41cc11cd: Sqlite,
    sqs_suspended_of_41cc11cd: Sqs,
    sqs_fifo_suspended_of_41cc11cd: SqsFifo,
}

features! {
    "41cc11cd/journals", journals,
    redis_journals_of_41cc11cd: Redis,
    mysql_journals_of_41cc11cd: Mysql,
    postgres_journals_of_41cc11cd: Postgres,
    sqlite_journals_of_41cc11cd: Sqlite,
    sqs_journals_of_41cc11cd: Sqs,
}

features! {
    "41cc11cd/restarts", restarts,
    redis_restarts_of_41cc11cd: Redis,
    mysql_restarts_of_41cc11cd: Mysql,
    postgres_restarts_of_41cc11cd: Postgres,
    sqlite_restarts_of_41cc11cd: Sqlite,
    sqs_restarts_of_41cc11cd: Sqs,
}

features! {
    "78cbc5f9/features", features,
    redis_features_of_78cbc5f9: Redis,
    mysql_features_of_78cbc5f9: Mysql,
    postgres_features_of_78cbc5f9: Postgres,
    sqlite_features_of_78cbc5f9: Sqlite,
    sqs_features_of_78cbc5f9: Sqs,
    sqs_fifo_features_of_78cbc5f9: SqsFifo,
}

features! {
    "78cbc5f9/suspended", suspended,
    redis_suspended_of_78cbc5f9: Redis,
    mysql_suspended_of_78cbc5f9: Mysql,
    postgres_suspended_of_78cbc5f9: Postgres,
    sqlite_suspended_of_78cbc5f9: Sqlite,
    sqs_suspended_of_78cbc5f9: Sqs,
    sqs_fifo_suspended_of_78cbc5f9: SqsFifo,
}

features! {
    "78cbc5f9/journals", journals,
    redis_journals_of_78cbc5f9: Redis,
    mysql_journals_of_78cbc5f9: Mysql,
    postgres_journals_of_78cbc5f9: Postgres,
    sqlite_journals_of_78cbc5f9: Sqlite,
    sqs_journals_of_78cbc5f9: Sqs,
}

features! {
    "78cbc5f9/restarts", restarts,
    redis_restarts_of_78cbc5f9: Redis,
    mysql_restarts_of_78cbc5f9: Mysql,
    postgres_restarts_of_78cbc5f9: Postgres,
    sqlite_restarts_of_78cbc5f9: Sqlite,
    sqs_restarts_of_78cbc5f9: Sqs,
}

features! {
    "78cbc5f9/stops", stops,
    redis_stops_of_78cbc5f9: Redis,
    mysql_stops_of_78cbc5f9: Mysql,
    postgres_stops_of_78cbc5f9: Postgres,
    sqlite_stops_of_78cbc5f9: Sqlite,
    sqs_stops_of_78cbc5f9: Sqs,
}

features! {
    "8ae1635b/features", features,
    redis_features_of_8ae1635b: Redis,
    mysql_features_of_8ae1635b: Mysql,
    postgres_features_of_8ae1635b: Postgres,
    sqlite_features_of_8ae1635b: Sqlite,
    sqs_features_of_8ae1635b: Sqs,
    sqs_fifo_features_of_8ae1635b: SqsFifo,
}

features! {
    "8ae1635b/suspended", suspended,
    redis_suspended_of_8ae1635b: Redis,
    mysql_suspended_of_8ae1635b: Mysql,
    postgres_suspended_of_8ae1635b: Postgres,
    sqlite_suspended_of_8ae1635b: Sqlite,
    sqs_suspended_of_8ae1635b: Sqs,
    sqs_fifo_suspended_of_8ae1635b: SqsFifo,
}

features! {
    "8ae1635b/journals", journals,
    redis_journals_of_8ae1635b: Redis,
    mysql_journals_of_8ae1635b: Mysql,
    postgres_journals_of_8ae1635b: Postgres,
    sqlite_journals_of_8ae1635b: Sqlite,
    sqs_journals_of_8ae1635b: Sqs,
}

features! {
    "8ae1635b/restarts", restarts,
    redis_restarts_of_8ae1635b: Redis,
    mysql_restarts_of_8ae1635b: Mysql,
    postgres_restarts_of_8ae1635b: Postgres,
    sqlite_restarts_of_8ae1635b: Sqlite,
    sqs_restarts_of_8ae1635b: Sqs,
}

features! {
    "8ae1635b/stops", stops,
    redis_stops_of_8ae1635b: Redis,
    mysql_stops_of_8ae1635b: Mysql,
    postgres_stops_of_8ae1635b: Postgres,
    sqlite_stops_of_8ae1635b: Sqlite,
    sqs_stops_of_8ae1635b: Sqs,
}

features! {
    "8ae1635b/packed", packed,
    redis_packed_of_8ae1635b: Redis,
    mysql_packed_of_8ae1635b: Mysql,
    postgres_packed_of_8ae1635b: Postgres,
    sqlite_packed_of_8ae1635b: Sqlite,
    sqs_packed_of_8ae1635b: Sqs,
    sqs_fifo_packed_of_8ae1635b: SqsFifo,
}

features! {
    "f667c7e4/features", features,
    redis_features_of_f667c7e4: Redis,
    mysql_features_of_f667c7e4: Mysql,
    postgres_features_of_f667c7e4: Postgres,
    sqlite_features_of_f667c7e4: Sqlite,
    sqs_features_of_f667c7e4: Sqs,
    sqs_fifo_features_of_f667c7e4: SqsFifo,
}

features! {
    "f667c7e4/suspended", suspended,
    redis_suspended_of_f667c7e4: Redis,
    mysql_suspended_of_f667c7e4: Mysql,
    postgres_suspended_of_f667c7e4: Postgres,
    sqlite_suspended_of_f667c7e4: Sqlite,
    sqs_suspended_of_f667c7e4: Sqs,
    sqs_fifo_suspended_of_f667c7e4: SqsFifo,
}

features! {
    "f667c7e4/journals", journals,
    redis_journals_of_f667c7e4: Redis,
    mysql_journals_of_f667c7e4: Mysql,
    postgres_journals_of_f667c7e4: Postgres,
    sqlite_journals_of_f667c7e4: Sqlite,
    sqs_journals_of_f667c7e4: Sqs,
}

features! {
    "f667c7e4/restarts", restarts,
    redis_restarts_of_f667c7e4: Redis,
    mysql_restarts_of_f667c7e4: Mysql,
    postgres_restarts_of_f667c7e4: Postgres,
    sqlite_restarts_of_f667c7e4: Sqlite,
    sqs_restarts_of_f667c7e4: Sqs,
}

features! {
    "f667c7e4/stops", stops,
    redis_stops_of_f667c7e4: Redis,
    mysql_stops_of_f667c7e4: Mysql,
    postgres_stops_of_f667c7e4: Postgres,
    sqlite_stops_of_f667c7e4: Sqlite,
    sqs_stops_of_f667c7e4: Sqs,
}

features! {
    "f667c7e4/packed", packed,
    redis_packed_of_f667c7e4: Redis,
    mysql_packed_of_f667c7e4: Mysql,
    postgres_packed_of_f667c7e4: Postgres,
    sqlite_packed_of_f667c7e4: Sqlite,
    sqs_packed_of_f667c7e4: Sqs,
    sqs_fifo_packed_of_f667c7e4: SqsFifo,
}

features! {
    "f667c7e4/wired", wired,
    redis_wired_of_f667c7e4: Redis,
    mysql_wired_of_f667c7e4: Mysql,
    postgres_wired_of_f667c7e4: Postgres,
    sqlite_wired_of_f667c7e4: Sqlite,
    sqs_wired_of_f667c7e4: Sqs,
    sqs_fifo_wired_of_f667c7e4: SqsFifo,
}

features! {
    "5d815bab/features", features,
    redis_features_of_5d815bab: Redis,
    mysql_features_of_5d815bab: Mysql,
    postgres_features_of_5d815bab: Postgres,
    sqlite_features_of_5d815bab: Sqlite,
    sqs_features_of_5d815bab: Sqs,
    sqs_fifo_features_of_5d815bab: SqsFifo,
}

features! {
    "5d815bab/suspended", suspended,
    redis_suspended_of_5d815bab: Redis,
    mysql_suspended_of_5d815bab: Mysql,
    postgres_suspended_of_5d815bab: Postgres,
    sqlite_suspended_of_5d815bab: Sqlite,
    sqs_suspended_of_5d815bab: Sqs,
    sqs_fifo_suspended_of_5d815bab: SqsFifo,
}

features! {
    "5d815bab/journals", journals,
    redis_journals_of_5d815bab: Redis,
    mysql_journals_of_5d815bab: Mysql,
    postgres_journals_of_5d815bab: Postgres,
    sqlite_journals_of_5d815bab: Sqlite,
    sqs_journals_of_5d815bab: Sqs,
}

features! {
    "5d815bab/restarts", restarts,
    redis_restarts_of_5d815bab: Redis,
    mysql_restarts_of_5d815bab: Mysql,
    postgres_restarts_of_5d815bab: Postgres,
    sqlite_restarts_of_5d815bab: Sqlite,
    sqs_restarts_of_5d815bab: Sqs,
}

features! {
    "5d815bab/stops", stops,
    redis_stops_of_5d815bab: Redis,
    mysql_stops_of_5d815bab: Mysql,
    postgres_stops_of_5d815bab: Postgres,
    sqlite_stops_of_5d815bab: Sqlite,
    sqs_stops_of_5d815bab: Sqs,
}

features! {
    "5d815bab/packed", packed,
    redis_packed_of_5d815bab: Redis,
    mysql_packed_of_5d815bab: Mysql,
    postgres_packed_of_5d815bab: Postgres,
    sqlite_packed_of_5d815bab: Sqlite,
    sqs_packed_of_5d815bab: Sqs,
    sqs_fifo_packed_of_5d815bab: SqsFifo,
}

features! {
    "5d815bab/wired", wired,
    redis_wired_of_5d815bab: Redis,
    mysql_wired_of_5d815bab: Mysql,
    postgres_wired_of_5d815bab: Postgres,
    sqlite_wired_of_5d815bab: Sqlite,
    sqs_wired_of_5d815bab: Sqs,
    sqs_fifo_wired_of_5d815bab: SqsFifo,
}

features! {
    "5d815bab/repairs", repairs,
    redis_repairs_of_5d815bab: Redis,
    mysql_repairs_of_5d815bab: Mysql,
    postgres_repairs_of_5d815bab: Postgres,
    sqlite_repairs_of_5d815bab: Sqlite,
    sqs_repairs_of_5d815bab: Sqs,
    sqs_fifo_repairs_of_5d815bab: SqsFifo,
}

features! {
    "5d815bab/owed", owed,
    redis_owed_of_5d815bab: Redis,
    mysql_owed_of_5d815bab: Mysql,
    postgres_owed_of_5d815bab: Postgres,
    sqlite_owed_of_5d815bab: Sqlite,
    sqs_owed_of_5d815bab: Sqs,
    sqs_fifo_owed_of_5d815bab: SqsFifo,
}
