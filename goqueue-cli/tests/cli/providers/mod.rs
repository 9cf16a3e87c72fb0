//! Each recipe of providers.md, on a stand-in: a local server with the provider's documented habits.
//!
//! The URLs and settings are read from the page. Only the hosts, the ports and the paths of
//! certificates are replaced. No test contacts a provider.

// Files:
// - `stand_ins.rs` has the habits of each provider, with their sources.
// - `sql.rs` and `redis.rs` start the servers.
// - `page.rs` reads the recipes.
// - `program.rs` is what runs on each stand-in.

mod page;
mod program;
mod redis;
mod sql;
mod stand_ins;

use std::{collections::BTreeSet, env, path::PathBuf, process::Command, time::Duration};

use goqueue_conformance::server::{Certificates, PrivateServer};
use tokio::time::{Instant, sleep};

use crate::program::{Answer, PATIENCE, closed, file, goqueue, run, this_test, without_settings};

/// The password, or the token, of each user.
const PASSWORD: &str = "PASSWORD";
/// Set in the process that runs the program.
const IS_PROGRAM: &str = "PROVIDER_TEST_PROGRAM";
const NO_ROOTS: &str = "the system has no root certificates";

/// Who has signed the certificates of a provider.
#[derive(Clone, Copy, PartialEq)]
enum Signer {
    /// An authority among the system's roots.
    Public,
    /// An authority whose certificate the user downloads.
    Provider,
}

/// The servers of one provider.
struct StandIn {
    /// A part of a host and a port as the provider has them, and the local address that they mean.
    addresses: Vec<(&'static str, u16, String)>,
    /// The table of the driver, if the user logs in with a token and not with a password.
    has_token: Option<&'static str>,
    servers: Vec<PrivateServer>,
    signer: Signer,
    certificates: Certificates,
}

impl StandIn {
    /// Returns a stand-in without servers, whose certificate is only valid for `host`.
    fn new(signer: Signer, host: &str) -> Self {
        Self {
            addresses: Vec::new(),
            has_token: None,
            servers: Vec::new(),
            signer,
            certificates: Certificates::for_host(host),
        }
    }

    /// Lets a command use a recipe, with the system's roots in a file.
    fn run(&self, command: &mut Command, recipe: &str, roots: PathBuf) -> Answer {
        let config = file("provider.toml", &page::local(recipe, self));
        command
            .env("GOQUEUE_CONFIG", config)
            .env("SSL_CERT_FILE", roots)
            .env_remove("SSL_CERT_DIR");
        if let Some(table) = self.has_token {
            let variable = format!("GOQUEUE_{table}__PASSWORD_FILE");
            command.env(variable, file("token", PASSWORD));
        }
        run(command)
    }

    fn check(&self, recipe: &str) {
        let others = Certificates::for_localhost();
        let roots = match self.signer {
            Signer::Public => self.certificates.ca(),
            Signer::Provider => others.ca(),
        };

        let mut program = without_settings(env::current_exe().unwrap());
        program.args(this_test()).env(IS_PROGRAM, "");
        let said = self.run(&mut program, recipe, roots.clone()).out();
        assert!(said.contains("1 passed"), "{said}");

        let doctor = self.run(goqueue().args(["doctor", "--json"]), recipe, roots);
        let found: serde_json::Value = serde_json::from_str(&doctor.stdout).unwrap();
        for finding in found["findings"].as_array().unwrap() {
            // A cache keeps nothing on a disk, and the page warns of that.
            let is_known = finding["check"] == "persistence" && recipe.contains("redis");
            assert!(finding["status"] != "problem" || is_known, "{found:#}");
        }

        if self.signer == Signer::Public {
            self.names_missing_roots(recipe);
        }
    }

    fn names_missing_roots(&self, recipe: &str) {
        let refused = self.run(goqueue().arg("queues"), recipe, "/dev/null".into());
        assert!(refused.stderr.contains(NO_ROOTS), "{refused:?}");

        let doctor = self.run(goqueue().arg("doctor"), recipe, "/dev/null".into());
        assert!(doctor.stdout.contains("ca-certificates"), "{doctor:?}");
        assert!(!doctor.stdout.contains("server is running"), "{doctor:?}");
    }
}

/// Declares a test for each pair of a stand-in and a recipe, which is a heading and a position.
macro_rules! recipes {
    ($($name:ident: $stand_in:expr, $heading:literal $nth:literal;)*) => {
        $(
            #[tokio::test(flavor = "multi_thread")]
            #[ignore = "needs a server: `cargo xtask test`"]
            async fn $name() {
                if env::var_os(IS_PROGRAM).is_some() {
                    return program::run().await;
                }
                $stand_in.await.check(&page::recipes()[&($heading, $nth)]);
            }
        )*

        #[test]
        fn each_recipe_has_a_stand_in() {
            let tested = BTreeSet::from([$(($heading, $nth)),*]);
            assert_eq!(BTreeSet::from_iter(page::recipes().into_keys()), tested);
        }
    };
}

// The pass with MySQL 9 runs the tests that have `mysql9` in their name.
recipes! {
    rds_postgres: stand_ins::rds_postgres(), "Amazon RDS and Aurora" 0;
    rds_mysql9: stand_ins::rds_mysql(), "Amazon RDS and Aurora" 1;
    rds_proxy: stand_ins::rds_proxy(), "Amazon RDS and Aurora" 2;
    cloud_sql_postgres: stand_ins::cloud_sql_postgres(), "Google Cloud SQL" 0;
    cloud_sql_mysql9_with_iam: stand_ins::cloud_sql_mysql(""), "Google Cloud SQL" 1;
    cloud_sql_mysql9_with_a_password: stand_ins::cloud_sql_mysql(PASSWORD), "Google Cloud SQL" 2;
    neon: stand_ins::neon(), "Neon" 0;
    supabase: stand_ins::supabase(), "Supabase" 0;
    supabase_with_sessions: stand_ins::supabase(), "Supabase" 1;
    supabase_with_transactions: stand_ins::supabase(), "Supabase" 2;
    planetscale: stand_ins::planetscale(), "PlanetScale" 0;
    planetscale_with_its_pooler: stand_ins::planetscale(), "PlanetScale" 1;
    elasticache: stand_ins::elasticache(), "Redis" 0;
    elasticache_cluster: stand_ins::elasticache_cluster(), "Redis" 1;
    elasticache_serverless: stand_ins::elasticache_serverless(), "Redis" 2;
    memorystore: stand_ins::memorystore(false), "Redis" 3;
    memorystore_cluster: stand_ins::memorystore_cluster(false), "Redis" 4;
    azure_oss: stand_ins::azure_oss(), "Redis" 5;
    azure_enterprise: stand_ins::azure_enterprise(), "Redis" 6;
    azure_without_shards: stand_ins::azure_without_shards(), "Redis" 6;
    upstash: stand_ins::upstash(), "Redis" 7;
    heroku: stand_ins::heroku(), "Redis" 8;
    memorystore_with_tls: stand_ins::memorystore(true), "Memorystore" 0;
    memorystore_cluster_with_tls: stand_ins::memorystore_cluster(true), "Memorystore" 1;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a server: `cargo xtask test`"]
async fn a_password_through_the_proxy_of_cloud_sql_gets_advice_that_works_on_mysql9() {
    let stand_in = stand_ins::cloud_sql_mysql(PASSWORD).await;
    let recipe = page::recipes()[&("Google Cloud SQL", 1)].replace("app@", "app:PASSWORD@");
    let refused = stand_in.run(goqueue().arg("queues"), &recipe, "/dev/null".into());
    assert!(refused.stderr.contains("--auto-iam-authn"), "{refused:?}");
    assert!(refused.stderr.contains("directly"), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a server: `cargo xtask test`"]
async fn missing_roots_are_named_on_mysql9() {
    let recipe = r#"driver = "mysql://app@rds.amazonaws.com/shop?ssl-mode=verify_identity""#;
    stand_ins::rds_mysql().await.names_missing_roots(recipe);
}

#[test]
fn missing_roots_are_named_on_sqs() {
    let url =
        closed("sqs://us-east-1/?endpoint=https://CLOSED&access_key_id=a&secret_access_key=b");
    for name in ["queues", "doctor"] {
        let mut command = goqueue();
        command.arg(name).env("GOQUEUE_DRIVER", &url);
        command.env("SSL_CERT_FILE", "/dev/null");
        let answer = run(command.env_remove("SSL_CERT_DIR"));
        assert!(format!("{answer:?}").contains(NO_ROOTS), "{answer:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a server: `cargo xtask test`"]
async fn shards_that_cannot_be_verified_are_refused_at_once() {
    let recipe = r#"driver = "rediss-cluster://default:PASSWORD@HOST:1""#;
    let stand_in = redis::Redis {
        nodes: Some((1, redis::Announced::ByName)),
        ..redis::Redis::default()
    };
    let stand_in = stand_in.start(Signer::Public, "127.0.0.1", "HOST", 1).await;
    let roots = stand_in.certificates.ca();
    let refused = stand_in.run(goqueue().arg("queues"), recipe, roots);
    assert!(refused.stderr.contains("not valid for name"), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a server: `cargo xtask test`"]
async fn a_shard_that_is_added_later_is_verified_by_the_host_of_the_url_too() {
    let redis = redis::Redis {
        nodes: Some((2, redis::Announced::ByAddress)),
        spare_nodes: 1,
        ..redis::Redis::default()
    };
    let stand_in = redis.start(Signer::Provider, "localhost", "HOST", 1).await;
    let recipe =
        "driver = \"rediss-cluster://default:PASSWORD@HOST:1\"\nredis.ca_file = \"/etc/ca.pem\"";
    let config = goqueue::Config::from_toml(&page::local(recipe, &stand_in)).unwrap();
    let queue = goqueue::Queue::connect(&config).await.unwrap();

    let [old, new] = [0, 1].map(|at| stand_in.servers[at].port());
    let (slot, id) = (
        redis.ask(old, "CLUSTER KEYSLOT mail"),
        redis.ask(new, "CLUSTER MYID"),
    );
    let began = Instant::now();
    while !redis.ask(old, "CLUSTER NODES").contains(id.trim()) {
        assert!(began.elapsed() < PATIENCE, "the nodes do not meet");
        sleep(Duration::from_millis(20)).await;
    }
    for node in [new, old] {
        redis.ask(
            node,
            &format!("CLUSTER SETSLOT {} NODE {}", slot.trim(), id.trim()),
        );
    }

    // Calls may fail until the driver has connected again.
    while let Err(error) = queue.enqueue_raw("n", "1").queue("mail").await {
        assert!(
            error.is_transient() && began.elapsed() < PATIENCE,
            "{error}"
        );
    }
    assert_ne!(redis.ask(new, "DBSIZE").trim(), "0");
}
