//! The habits of each provider, with their sources. What a source leaves open is marked as assumed.

use super::{
    Signer::{Provider, Public},
    StandIn,
    redis::{Announced, Redis},
    sql::{Rule, TLS_AND_PASSWORD},
};

const NAME: &str = "localhost";
const ADDRESS: &str = "127.0.0.1";

fn named(port: u16) -> String {
    format!("{NAME}:{port}")
}

/// - The main user is no superuser:
///   <https://docs.aws.amazon.com/AmazonRDS/latest/UserGuide/Appendix.PostgreSQL.CommonDBATasks.Roles.rds_superuser.html>
/// - The authority of RDS signs for the endpoint's name, and TLS can be required:
///   <https://docs.aws.amazon.com/AmazonRDS/latest/UserGuide/PostgreSQL.Concepts.General.SSL.html>
/// - A token takes the place of the password:
///   <https://docs.aws.amazon.com/AmazonRDS/latest/UserGuide/UsingWithRDS.IAMDBAuth.Connecting.html>
pub(super) async fn rds_postgres() -> StandIn {
    let mut rds = StandIn::new(Provider, NAME);
    let in_clear_text = Rule("hostssl", "password");
    let port = rds.postgres("app", "shop", in_clear_text).await;
    rds.addresses = vec![(".rds.amazonaws.com", 5432, named(port))];
    rds.has_token = Some("POSTGRES");
    rds
}

/// As [`rds_postgres`]. MySQL itself has no plugin for tokens, so the server checks this one like a
/// password. The tests of the driver cover a token in clear text.
pub(super) async fn rds_mysql() -> StandIn {
    let mut rds = StandIn::new(Provider, NAME);
    let port = rds.mysql(super::PASSWORD, true).await;
    rds.addresses = vec![("rds.amazonaws.com", 3306, named(port))];
    rds.has_token = Some("MYSQL");
    rds
}

/// The proxy shares a connection after each transaction, and its certificate is from Amazon Trust
/// Services: <https://docs.aws.amazon.com/AmazonRDS/latest/UserGuide/rds-proxy.howitworks.html>
pub(super) async fn rds_proxy() -> StandIn {
    let mut rds = StandIn::new(Public, NAME);
    let server = rds.postgres("app", "shop", TLS_AND_PASSWORD).await;
    let proxy = rds.pooler(server, "transaction", "app", "app").await;
    rds.addresses = vec![(".proxy-", 5432, named(proxy))];
    rds
}

/// - The main user is no superuser: <https://cloud.google.com/sql/docs/postgres/users>
/// - The proxy offers no TLS: <https://github.com/GoogleCloudPlatform/cloud-sql-proxy/issues/1085>
pub(super) async fn cloud_sql_postgres() -> StandIn {
    let mut google = StandIn::new(Provider, NAME);
    let without_tls = Rule("hostnossl", "scram-sha-256");
    let port = google.postgres("app", "shop", without_tls).await;
    google.addresses = vec![(ADDRESS, 5432, named(port))];
    google
}

/// - Users have `caching_sha2_password` since 8.4:
///   <https://github.com/GoogleCloudPlatform/cloud-sql-proxy/issues/2317>
/// - With automatic IAM authentication, a client sends no password:
///   <https://docs.cloud.google.com/sql/docs/mysql/iam-logins>
/// - The certificate names the instance, not its address:
///   <https://github.com/GoogleCloudPlatform/cloud-sql-go-connector/pull/979>
pub(super) async fn cloud_sql_mysql(password: &str) -> StandIn {
    let mut google = StandIn::new(Provider, "instance.example");
    let local = format!("{ADDRESS}:{}", google.mysql(password, false).await);
    google.addresses = vec![(ADDRESS, 3306, local.clone()), ("ADDRESS", 3306, local)];
    google
}

/// - The owner is no superuser: <https://neon.com/docs/manage/roles>
/// - TLS is required, and a public authority signs: <https://neon.com/docs/connect/connect-securely>
/// - The host with `-pooler` is PgBouncer in transaction mode:
///   <https://neon.com/docs/connect/connection-pooling>
pub(super) async fn neon() -> StandIn {
    let mut neon = StandIn::new(Public, NAME);
    let server = neon.postgres("app", "shop", TLS_AND_PASSWORD).await;
    let pooler = neon.pooler(server, "transaction", "app", "app").await;
    neon.addresses = vec![
        ("-pooler.", 5432, named(pooler)),
        (".neon.tech", 5432, named(server)),
    ];
    neon
}

/// PgBouncer takes the place of Supavisor.
///
/// - `postgres` is no superuser: <https://supabase.com/docs/guides/database/postgres/roles-superuser>
/// - The ports, and the user of the pooler:
///   <https://supabase.com/docs/guides/database/connecting-to-postgres>
/// - Supabase has its own authority, also for the pooler:
///   <https://supabase.com/docs/guides/platform/ssl-enforcement>
pub(super) async fn supabase() -> StandIn {
    const LOGIN: &str = "postgres.PROJECT";
    const USER: &str = "postgres";

    let mut supabase = StandIn::new(Provider, NAME);
    let server = supabase.postgres(USER, "postgres", TLS_AND_PASSWORD).await;
    let sessions = supabase.pooler(server, "session", LOGIN, USER).await;
    let transactions = supabase.pooler(server, "transaction", LOGIN, USER).await;
    supabase.addresses = vec![
        ("db.PROJECT.supabase.co", 5432, named(server)),
        ("aws-0-REGION.pooler.supabase.com", 5432, named(sessions)),
        (
            "aws-0-REGION.pooler.supabase.com",
            6543,
            named(transactions),
        ),
    ];
    supabase
}

/// - The default role is no superuser: <https://planetscale.com/docs/postgres/connecting/roles>
/// - TLS is required, a public authority signs, and port 6432 is PgBouncer:
///   <https://github.com/planetscale/database-skills/blob/main/skills/postgres/references/ps-connections.md>
pub(super) async fn planetscale() -> StandIn {
    let mut planet = StandIn::new(Public, NAME);
    let server = planet.postgres("USER", "shop", TLS_AND_PASSWORD).await;
    let pooler = planet.pooler(server, "transaction", "USER", "USER").await;
    planet.addresses = vec![
        (".psdb.cloud", 5432, named(server)),
        (".psdb.cloud", 6432, named(pooler)),
    ];
    planet
}

/// A public authority is assumed.
///
/// - The missing commands:
///   <https://docs.aws.amazon.com/AmazonElastiCache/latest/dg/ClientConfig.RestrictedCommands.html>
/// - Users with passwords: <https://docs.aws.amazon.com/AmazonElastiCache/latest/dg/Clusters.RBAC.html>
/// - `volatile-lru`: <https://repost.aws/knowledge-center/oom-command-not-allowed-redis>
fn of_elasticache() -> Redis {
    Redis {
        user: "USER",
        unknown: &["BGREWRITEAOF", "BGSAVE", "CONFIG", "DEBUG", "SAVE"],
        ..Redis::default()
    }
}

pub(super) async fn elasticache() -> StandIn {
    let host = "PRIMARY_ENDPOINT";
    of_elasticache().start(Public, NAME, host, 6379).await
}

/// With TLS, the nodes have names: <https://github.com/phpredis/phpredis/issues/1607>
pub(super) async fn elasticache_cluster() -> StandIn {
    let redis = Redis {
        nodes: Some((3, Announced::ByName)),
        ..of_elasticache()
    };
    let host = "CONFIGURATION_ENDPOINT";
    redis.start(Public, NAME, host, 6379).await
}

/// - One node has all slots:
///   <https://docs.aws.amazon.com/AmazonElastiCache/latest/dg/RedisConfiguration.html>
/// - Further commands are missing:
///   <https://docs.aws.amazon.com/AmazonElastiCache/latest/dg/SupportedCommands.html>
pub(super) async fn elasticache_serverless() -> StandIn {
    let redis = Redis {
        nodes: Some((1, Announced::ByName)),
        denied: "-keys -memory -psubscribe -script|kill -client|id -client|info -client|list",
        ..of_elasticache()
    };
    redis.start(Public, NAME, "ENDPOINT", 6379).await
}

/// A certificate with the IP address among its alternative names is assumed.
///
/// - The missing commands: <https://docs.cloud.google.com/memorystore/docs/redis/supported-commands>
/// - `volatile-lru`: <https://cloud.google.com/memorystore/docs/redis/supported-redis-configurations>
/// - An instance has its own authority:
///   <https://cloud.google.com/memorystore/docs/redis/in-transit-encryption>
pub(super) async fn memorystore(has_tls: bool) -> StandIn {
    let redis = Redis {
        has_tls,
        unknown: &["CLIENT", "CLUSTER", "CONFIG"],
        ..Redis::default()
    };
    let port = if has_tls { 6378 } else { 6379 };
    redis.start(Provider, ADDRESS, "ADDRESS", port).await
}

/// As [`memorystore`].
///
/// - Other commands are denied: <https://cloud.google.com/memorystore/docs/cluster/supported-commands>
/// - Nodes have addresses and further ports:
///   <https://docs.cloud.google.com/memorystore/docs/cluster/connect-cluster-instance>
/// - The only login is a token, which needs TLS:
///   <https://docs.cloud.google.com/memorystore/docs/cluster/about-in-transit-encryption>
pub(super) async fn memorystore_cluster(has_tls: bool) -> StandIn {
    let redis = Redis {
        has_tls,
        has_password: has_tls,
        denied: "-config -client +client|setname +client|id +client|list",
        nodes: Some((3, Announced::ByAddress)),
        ..Redis::default()
    };
    let mut google = redis.start(Provider, ADDRESS, "ADDRESS", 6379).await;
    google.has_token = has_tls.then_some("REDIS");
    google
}

/// A public authority is assumed.
///
/// - TLS on port 10000, and the policies: <https://learn.microsoft.com/azure/redis/architecture>
/// - The login is an object ID with a token: <https://learn.microsoft.com/azure/redis/nodejs-get-started>
/// - `volatile-lru`: <https://learn.microsoft.com/azure/redis/best-practices-memory-management>
/// - The missing commands: <https://redis.io/docs/latest/operate/rs/references/compatibility/commands/>
async fn azure(nodes: Option<(usize, Announced)>, denied: &'static str) -> StandIn {
    let redis = Redis {
        user: "USER",
        unknown: &["ROLE", "SELECT"],
        denied,
        nodes,
        ..Redis::default()
    };
    let mut azure = redis.start(Public, NAME, "HOST", 10_000).await;
    azure.has_token = Some("REDIS");
    azure
}

/// Shards are announced by IP address, which the certificate lacks:
/// <https://github.com/redis/node-redis/issues/2903>
pub(super) async fn azure_oss() -> StandIn {
    azure(Some((3, Announced::ByAddress)), "").await
}

/// `CLUSTER` is blocked, but calls across slots are refused:
/// <https://learn.microsoft.com/azure/redis/best-practices-client-libraries>
pub(super) async fn azure_enterprise() -> StandIn {
    azure(Some((1, Announced::NotAtAll)), "-cluster").await
}

pub(super) async fn azure_without_shards() -> StandIn {
    azure(None, "-cluster").await
}

/// Upstash is not built on Redis, so this says little. A public authority and the Lua library
/// `struct` are assumed.
///
/// - The missing commands: <https://upstash.com/docs/redis/overall/rediscompatibility>
/// - Eviction is off: <https://upstash.com/docs/redis/features/eviction>
pub(super) async fn upstash() -> StandIn {
    let redis = Redis {
        unknown: &["CLUSTER", "MEMORY", "ROLE", "SSUBSCRIBE"],
        policy: "noeviction",
        ..Redis::default()
    };
    redis.start(Public, NAME, "ENDPOINT", 6379).await
}

/// Its certificate is neither from a known authority nor for its host.
pub(super) async fn heroku() -> StandIn {
    let redis = Redis {
        policy: "noeviction",
        ..Redis::default()
    };
    let mut stand_in = redis.start(Provider, NAME, "HOST", 6380).await;
    for (.., local) in &mut stand_in.addresses {
        *local = local.replace(NAME, "127.0.0.1");
    }
    stand_in
}
