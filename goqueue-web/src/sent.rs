//! Lets a form that is sent twice act once, as after a double click or the reload of a result.
//!
//! Each form that a page shows has a new id. The dashboard remembers its replies to the latest
//! forms, and repeats the reply instead of the action. Another process does not know them, so the
//! script also keeps the browser from sending a form twice.

use std::{
    collections::VecDeque,
    hash::{BuildHasher, RandomState},
    sync::Arc,
};

use goqueue_core::{JobId, Result};
use maud::{Markup, html};
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use crate::{
    dashboard::{Reply, RequestContext},
    link::Params,
};

/// The name of the field with the id.
pub(crate) const ID: &str = "form";
/// How many replies are remembered.
const REMEMBERED: usize = 64;

/// Returns the field that gives a form its id.
pub(crate) fn new_id() -> Markup {
    html! { input type="hidden" name=(ID) value=(JobId::new()); }
}

/// The replies to the latest forms, by a hash of their requests.
#[derive(Debug, Default)]
pub(crate) struct Sent {
    hasher: RandomState,
    replies: Mutex<VecDeque<(u64, Arc<OnceCell<Reply>>)>>,
}

impl Sent {
    /// Awaits `action`, unless this form has had a reply. After an error, it can be sent again.
    pub(crate) async fn once(
        &self,
        cx: &RequestContext<'_>,
        form: &Params,
        action: impl Future<Output = Result<Reply>>,
    ) -> Result<Reply> {
        if !form.has(ID) {
            return action.await;
        }

        // One form may have several buttons, so all its fields count.
        let request = self.hasher.hash_one((&cx.params, form, cx.wants_json));
        let reply = self.reply_to(request);
        reply.get_or_try_init(|| action).await.cloned()
    }

    fn reply_to(&self, request: u64) -> Arc<OnceCell<Reply>> {
        let mut replies = self.replies.lock();
        if let Some((_, reply)) = replies.iter().find(|(known, _)| *known == request) {
            return Arc::clone(reply);
        }

        let reply = Arc::default();
        replies.push_front((request, Arc::clone(&reply)));
        replies.truncate(REMEMBERED);
        reply
    }
}
