//! Finds dead letters by an id without the offset: `id@group`, or `id@group+N` after N requeues.

use goqueue_core::{
    driver::PageRequest,
    error::{Error, Result},
};

use crate::{DeadLetterFacts, GroupName, LogAdmin, Message, MessageId, StoreKind, TopicName};

/// How many messages one step of the search reads.
const STEP: usize = 500;

fn short_id(facts: &DeadLetterFacts) -> String {
    let id = facts.original_id.as_str();
    let group = &facts.group;
    match facts.requeues {
        0 => format!("{id}@{group}"),
        requeues => format!("{id}@{group}+{requeues}"),
    }
}

fn may_be_short(id: &str) -> bool {
    let group = id
        .rsplit_once('@')
        .and_then(|(_, end)| end.split('+').next());
    group.is_some_and(|group| GroupName::new(group).is_ok())
}

impl LogAdmin {
    /// Returns the messages with this id, or else the dead letters with this short id, by
    /// partition.
    pub(crate) async fn find(&self, topic: &TopicName, id: &MessageId) -> Result<Vec<Message>> {
        let call = self.0.inner.messages().find(topic, id);
        let mut found = self.0.timed(StoreKind::Messages, "find", call).await?;
        if !found.is_empty() || !may_be_short(id.as_str()) {
            return Ok(found);
        }

        let mut after = None;
        loop {
            let page = self
                .messages(topic, None, PageRequest { limit: STEP, after })
                .await?;

            // An ordinary topic, which may be huge, is not read beyond its first page.
            let has_letters = page
                .items
                .iter()
                .any(|message| message.dead_letter().is_some());
            found.extend(page.items.into_iter().filter(|message| {
                message
                    .dead_letter()
                    .is_some_and(|facts| short_id(&facts) == id.as_str())
            }));

            after = page.next;
            if after.is_none() || !has_letters {
                break;
            }
        }

        if found
            .windows(2)
            .any(|pair| pair[0].partition == pair[1].partition)
        {
            return Err(Error::Invalid {
                what: "dead letter id",
                given: id.as_str().into(),
                allowed: "the full form `ID@GROUP:OFFSET`, since several dead letters match",
            });
        }

        Ok(found)
    }
}
