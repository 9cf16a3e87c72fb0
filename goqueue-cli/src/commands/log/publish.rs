//! `goqueue log publish`

use std::io::{self, Read};

use goqueue::{
    JobId,
    log::{Log, NewMessage},
};

use super::{json, note_unknown};
use crate::{
    args::log::Publish,
    backend::Guess,
    failure::{Failure, Result},
    output::{self, human::plain},
};

pub(super) async fn run(log: &Log, args: Publish) -> Result {
    let payload = match args.payload.as_str() {
        "-" => read_input(log.capabilities().max_payload)?,
        _ => args.payload.into_bytes(),
    };
    let id = args.id.unwrap_or_else(|| JobId::new().to_string());
    let mut message = NewMessage::new(&id, payload, args.partition.as_str());
    for (name, value) in args.metadata {
        message = message.metadata(name, value);
    }

    note_unknown(&log.admin(), &args.topic, Guess::Nearest).await?;
    let delay = args.delay.unwrap_or_default();
    let published = log
        .publish_after(args.topic.as_str(), [message], delay)
        .await?[0];

    if args.output.json {
        return output::json(&json::Published {
            topic: args.topic.to_string(),
            partition: args.partition.to_string(),
            id,
            offset: published.offset(),
            duplicate: published.is_duplicate(),
        });
    }

    let id = plain(&id);
    let partition = plain(args.partition.as_str());
    let place = format!("offset {} of partition `{partition}`", published.offset());
    output::text(&if published.is_duplicate() {
        format!("message `{id}` is already at {place}\n")
    } else {
        format!("published message `{id}` at {place}\n")
    })
}

fn read_input(limit: usize) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let read = io::stdin().take(limit as u64 + 1).read_to_end(&mut bytes);
    read.map_err(|error| Failure::new(format!("failed to read standard input: {error}")))?;

    if bytes.len() > limit {
        let problem = format!("expected a payload of at most {limit} bytes, got more");
        return Err(Failure::new(problem));
    }
    Ok(bytes)
}
