//! Detects the commit of the program's transaction by polling, since the program does not report
//! it.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::{
    driver::{Record, RecordKey},
    error::Result,
    store::Store,
};

const WATCHED_FOR: Duration = Duration::from_secs(60);
const FIRST_PAUSE: Duration = Duration::from_millis(5);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

impl Store<'_> {
    /// Polls for a record that a transaction has inserted. Returns `None` after a minute.
    pub(crate) async fn committed(self, key: &RecordKey) -> Result<Option<Record>> {
        let began = Instant::now();
        let mut pause = FIRST_PAUSE;

        while began.elapsed() < WATCHED_FOR {
            sleep(pause).await;
            if let Some(record) = self.read_shared(key).await? {
                return Ok(Some(record));
            }
            pause = (pause * 2).min(LONGEST_PAUSE);
        }

        Ok(None)
    }
}
