use goqueue::{OutputHandler, prelude::*};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct Receipt {
    cents: u64,
}

#[derive(Serialize, Deserialize, Job)]
#[job(output = Receipt)]
struct Charge;

impl OutputHandler for Charge {
    async fn run(self, _: JobContext) -> Result<u64, JobError> {
        Ok(1)
    }
}

fn main() {}
