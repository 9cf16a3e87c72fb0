//! Effects with `once_in`. The state store stands in for the application's database.
//!
//! A transaction keeps its receipt until the commit, which is a conditional write. Where a database
//! lets the second of two transactions wait, this one finds a conflict.

use goqueue::{
    JobContext, Result,
    driver::{Record, RecordKey, RecordWrite, StateStore, WriteCondition, WriteOutcome},
    transaction::{Connection, Transaction},
};

use super::{OBSERVER, Process, Site};
use crate::history::Event;

const DRIVER: &str = "simulation";

/// A transaction, with the receipt that it has inserted.
#[derive(Default)]
struct Tx(Option<(Site, RecordWrite)>);

impl Transaction<Tx> for Tx {
    fn connection(&mut self) -> Connection<'_> {
        Connection::Native(self)
    }
}

impl Process {
    fn database(&self, site: Site) -> Result<&dyn StateStore> {
        let store = self.world.sites[&site].state();
        let store = store.filter(|_| site == self.world.layout.lock().store);
        store.ok_or_else(|| Connection::mismatch(DRIVER))
    }

    pub(super) async fn insert_in(
        &self,
        site: Site,
        connection: &mut Connection<'_>,
        key: &RecordKey,
        record: &Record,
        lifetime: goqueue::driver::Lifetime,
    ) -> Result<bool> {
        let read = self.database(site)?.read(vec![key.clone()]);
        if self.call(true, read).await? != [None] {
            return Ok(false);
        }
        let mut write = RecordWrite::new(key.clone(), WriteCondition::Absent, Some(record.clone()));
        [write.expires_in, write.wakes_in] = lifetime.times();
        connection.native::<Tx>(DRIVER)?.0 = Some((site, write));
        Ok(true)
    }

    /// Has the effect of a job unless it is done. Its first run rolls a transaction back before.
    pub(super) async fn have_effect(&self, cx: &JobContext, turn: usize) -> Result<()> {
        if turn == 0 {
            cx.once_in(&mut Tx::default(), "effect").await?;
        }
        let mut tx = Tx::default();
        if cx.once_in(&mut tx, "effect").await?
            && let Some((site, write)) = tx.0
        {
            let (world, key) = (&self.world, write.key.clone());
            world.network.written.lock().insert((site, key));
            let commit = async {
                if self.database(site)?.write(vec![write]).await? == [WriteOutcome::Done] {
                    world.note(OBSERVER, Event::Effect(cx.id()));
                }
                Ok(())
            };
            self.call(true, commit).await?;
        }
        self.note(Event::EffectDone(cx.id()));
        Ok(())
    }
}
