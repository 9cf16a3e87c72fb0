//! The benchmark of the MySQL driver.

mod bare;

use goqueue::Queue;

use self::bare::Bare;
use crate::{
    backend::Backend,
    contest::{Field, Place},
    report::Target,
    sample::Failure,
    servers::{self, ServerKind},
    sql::{Sql, Targets},
};

pub(crate) type Mysql = Backend<Bare>;

impl Mysql {
    pub(crate) async fn start(kind: ServerKind, field: Field) -> Result<Self, Failure> {
        let url = servers::mysql(kind).await?;
        Ok(Self {
            queue: Queue::connect_url(&url).await?,
            baseline: Bare::connect(&url).await?,
            url,
            place: Place::Mysql,
            field,
        })
    }
}

impl Sql for Bare {
    const NAME: &'static str = "mysql";
    const TARGETS: Targets = Targets {
        one_caller: &[
            // The baseline encodes no envelope, and its table has fewer indexes.
            Target::OfBaseline(0.55),
            // Both wait for the disk most of the time.
            Target::TimesPeer("apalis-mysql", 1.1),
        ],
        many_callers: &[],
        // The baseline itself is only ten times as fast as this peer.
        bulk: &[Target::TimesPeer("apalis-mysql", 5.0)],
        drain: &[
            Target::OfBaseline(0.7),
            Target::TimesPeer("apalis-mysql", 8.0),
        ],
        latency: |_| 2.0,
        latency_across: 60.0,
        idle: 10.0,
    };

    async fn statements(&self) -> Result<Option<f64>, Failure> {
        self.status("Questions").await.map(Some)
    }

    async fn bytes(&self) -> Result<f64, Failure> {
        self.bytes_of("goqueue_jobs").await
    }
}
