//! Runs a command behind the strict proxy, and prints its calls. rigs/README.md shows how.

#[path = "../sqs/support/proxy/mod.rs"]
mod proxy;

use std::{env, error::Error, process::ExitCode};

use proxy::{Policy, Proxy};
use tokio::process::Command;

const USAGE: &str = "usage: strict [--seed N] [--without sqs:ACTION[@QUEUE]]... COMMAND...";

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<ExitCode, Box<dyn Error>> {
    let url = env::var("GOQUEUE_TEST_SQS_URL").map_err(|_| "run this in `cargo xtask with sqs`")?;
    let url = url.replace("/?", "/shop-?");

    let mut args = env::args().skip(1).peekable();
    let mut policy = Policy::of_readme(&url);
    let mut seed = 1;
    while let Some(flag) = args.next_if(|arg| arg.starts_with("--")) {
        let value = args.next().ok_or(USAGE)?;
        match flag.as_str() {
            "--seed" => seed = value.parse()?,
            "--without" => {
                let (action, queue) = value.split_once('@').unwrap_or((&value, ""));
                policy = policy.without_on(action, queue);
            }
            _ => return Err(USAGE.into()),
        }
    }

    let proxy = Proxy::strict(&url, seed).await;
    proxy.enforce(policy);

    let mut command = Command::new(args.next().ok_or(USAGE)?);
    command
        .args(args)
        .env("GOQUEUE_DRIVER", proxy.through(&url));
    let status = command.status().await?;

    eprintln!("calls: {:?}", proxy.calls());
    Ok(u8::try_from(status.code().unwrap_or(1))?.into())
}
