//! `goqueue log tail`

use futures_util::StreamExt;
use goqueue::log::{LogAdmin, Message};

use super::{json, messages::payload, note_unknown};
use crate::{
    args::log::Tail,
    backend::Guess,
    failure::Result,
    output::{
        self,
        human::{plain, time},
    },
};

pub(super) async fn run(admin: &LogAdmin, args: &Tail) -> Result {
    let messages = admin.tail(&args.topic, args.since).await?;
    let mut messages = std::pin::pin!(messages.take_until(goqueue::shutdown_signal()));
    note_unknown(admin, &args.topic, Guess::Nearest).await?;

    let mut left = args.count.unwrap_or(u64::MAX);
    while left > 0
        && let Some(next) = messages.next().await
    {
        match next {
            Ok(message)
                if args
                    .partition
                    .as_ref()
                    .is_none_or(|key| *key == message.partition) =>
            {
                print(&message, args.output.json)?;
                left -= 1;
            }
            Ok(_) => {}
            Err(error) if error.is_transient() => {
                say!("warning: {error}; retrying");
                tokio::time::sleep(std::time::Duration::from_secs(1)).await;
            }
            Err(error) => return Err(error.into()),
        }
    }

    Ok(())
}

fn print(message: &Message, as_json: bool) -> Result {
    if as_json {
        return output::json_line(&json::MessageLine::new(message));
    }

    output::text(&format!(
        "{}  {}  {}  {}  {}\n",
        time(message.published_at),
        plain(message.partition.as_str()),
        message.offset,
        plain(message.id.as_str()),
        plain(&payload(message))
    ))
}
