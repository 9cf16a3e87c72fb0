//! Faults that wait for one kind of call. Most calls are polls, so a fault at a random time rarely
//! meets a rare one.

use std::{future::pending, sync::atomic::Ordering::Relaxed};

use goqueue::Result;
use tokio::time::sleep;

use super::{Client, Process, network::connection_lost};
use crate::{
    history::Event,
    program::{Blow, Trap},
};

impl Process {
    /// Makes a call that a trap may wait for. `names` has its name, or the kinds of its records.
    pub(super) async fn change<T>(
        &self,
        is_store: bool,
        names: &[&str],
        call: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let call = async {
            match self.spring(names) {
                None => call.await,
                Some(trap) if trap.is_after => {
                    let result = call.await;
                    self.strike(trap.blow).await.and(result)
                }
                Some(trap) => {
                    self.strike(trap.blow).await?;
                    call.await
                }
            }
        };
        self.call_named(is_store, names.first().copied(), call)
            .await
    }

    /// Counts the call for each trap that waits for it, and takes the first one whose turn it is.
    fn spring(&self, names: &[&str]) -> Option<Trap> {
        let network = &self.world.network;
        if self.client == Client::Observer || network.is_instant.load(Relaxed) {
            return None;
        }
        let mut traps = network.traps.lock();
        let is_due = |trap: &mut Trap| {
            let left = trap.skips;
            let is_meant = names.contains(&trap.call.as_str());
            trap.skips = left.saturating_sub(is_meant.into());
            is_meant && left == 0
        };
        let at = traps.iter_mut().position(is_due)?;
        Some(traps.remove(at))
    }

    async fn strike(&self, blow: Blow) -> Result<()> {
        match blow {
            Blow::Kill => self.kill(),
            Blow::Fail => {
                self.hit();
                return Err(connection_lost());
            }
            Blow::Stall(time) => {
                let until = self.world.now() + time.0;
                self.note(Event::Hit { until });
                sleep(time.0).await;
            }
        }
        if self.killed.is_cancelled() {
            return pending().await;
        }
        Ok(())
    }
}
