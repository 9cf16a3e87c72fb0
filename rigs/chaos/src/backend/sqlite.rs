use std::process::Command;

use async_trait::async_trait;
use goqueue_conformance::server::PrivateServer;

use super::Backend;

/// A file that all processes open. There is no server, so only the faults of processes have an
/// effect. An idle process stands in for the server.
#[derive(Debug)]
pub(super) struct Sqlite(PrivateServer);

impl Sqlite {
    pub(super) async fn start() -> Self {
        let mut sqlite = Self(PrivateServer::new("chaos-sqlite"));
        sqlite.resume().await;
        sqlite
    }
}

#[async_trait(?Send)]
impl Backend for Sqlite {
    fn call(&self) -> &'static [u8] {
        b"no calls"
    }

    fn config(&self, _port: u16) -> String {
        format!("driver = \"sqlite://{}/jobs.db\"", self.0.dir().display())
    }

    fn server(&mut self) -> &mut PrivateServer {
        &mut self.0
    }

    async fn resume(&mut self) {
        self.0.launch(Command::new("sleep").arg("infinity"));
    }
}
