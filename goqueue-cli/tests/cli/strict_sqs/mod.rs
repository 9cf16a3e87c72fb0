//! The command and the dashboard on SQS, behind the strict proxy of the driver's tests.

mod commands;
mod costs;
mod lag;
mod permissions;
#[path = "../../../../goqueue-sqs/tests/sqs/support/proxy/mod.rs"]
mod proxy;

use std::time::Duration;

use goqueue::Queue;
use tokio::time::{Instant, sleep};

use self::proxy::{Policy, Proxy};
use crate::{
    jobs::many_die,
    places::{Kind, Place},
    program::{Answer, PATIENCE, file},
    web::Web,
};

/// The queue `mail` with some dead letters, a state store, and a command that may not create
/// queues.
struct Account {
    place: Place,
    proxy: Proxy,
    /// Bypasses the proxy.
    direct: Queue,
}

impl Account {
    /// Without a seed, the proxy only enforces the policy.
    async fn new(kind: Kind, dead_letters: usize, seed: Option<u64>) -> Self {
        let state = format!("sqlite://{}", file("state.db", "").display());
        let settings = format!("state.url = '{state}'\nfinished.url = '{state}'");
        let mut place = Place::with(kind, &settings).await;
        let direct = place.queue().await;
        many_die(&direct, dead_letters).await;

        let url = place
            .url
            .replace("create_queues=true", "create_queues=false");
        let proxy = match seed {
            Some(seed) => Proxy::strict(&url, seed).await,
            None => Proxy::before(&url).await,
        };
        proxy.enforce(Policy::of_readme(&url));

        let url = proxy.through(&url);
        let config = std::fs::read_to_string(&place.config).unwrap();
        std::fs::write(&place.config, config.replace(&place.url, &url)).unwrap();
        place.url = url;
        Self {
            place,
            proxy,
            direct,
        }
    }

    /// Enforces the README's policy without an action on the queues whose names contain `part`.
    fn deny(&self, action: &str, part: &str) {
        self.proxy
            .enforce(Policy::of_readme(&self.place.url).without_on(action, part));
    }

    fn run(&self, line: &str) -> Answer {
        println!("$ goqueue {line}");
        self.place.run(&Vec::from_iter(line.split(' ')))
    }
}

/// Returns the status and the text of a page. On a stalled machine, the dashboard gives up and
/// reads again later.
async fn page(web: &Web, link: &str) -> (u16, String) {
    let began = Instant::now();
    loop {
        let (status, text) = web.ask(&format!("GET /?{link}"), "localhost", "", "");
        if status != 504 && !text.contains("no answer within") {
            return (status, text);
        }

        assert!(began.elapsed() < PATIENCE, "{link}: {text}");
        sleep(Duration::from_millis(500)).await;
    }
}
