//! Effects with `once_in`.

use goqueue::{JobContext, Result};

use super::{OBSERVER, Process, transactions::Tx};
use crate::history::Event;

impl Process {
    /// Has the effect of a job unless it is done. Its first run rolls a transaction back before.
    pub(super) async fn have_effect(&self, cx: &JobContext, turn: usize) -> Result<()> {
        // A bulk handler can be called again in the first run, and then finds the effect done.
        let is_done = turn == 0 && !cx.once_in(&mut Tx::default(), "effect").await?;

        let mut tx = Tx::default();
        if !is_done && cx.once_in(&mut tx, "effect").await? {
            let commit = async {
                if self.commit(tx).await? {
                    self.world.note(OBSERVER, Event::Effect(cx.id()));
                }
                Ok(())
            };
            self.call(true, commit).await?;
        }

        self.note(Event::EffectDone(cx.id()));
        Ok(())
    }
}
