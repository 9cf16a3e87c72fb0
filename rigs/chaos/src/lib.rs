//! Chaos tests: the programs of the simulation, on real servers and with short times.
//!
//! A run has a private server of one backend. Each worker has a thread, a runtime and connections
//! of its own, which pass through a proxy. Beside the faults of the simulation, a program kills and
//! freezes the server, freezes workers, and cuts and slows down connections. The checker of the
//! simulation then reads the history.
//!
//! A seed always gives the same program, but the timing varies. A seed that failed is therefore
//! likely, but not certain, to fail again.
//!
//! See `cargo xtask chaos --help` for the command. A new driver needs a file in [`backend`] and a
//! line in its table.

pub mod backend;
mod host;
mod stage;

use std::sync::Arc;

use goqueue::BoxError;
use goqueue_sim::{
    Client, Feature, Host, Outcome, Planted, Program, Scenario, Target, check, generate, play,
};

use stage::Stage;

/// The settings of a run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The backend, one of [`backend::NAMES`].
    pub driver: String,
    /// The seed of the program.
    pub seed: u64,
    /// The kind of faults.
    pub scenario: Scenario,
    /// Features to turn on, beside those that the seed chooses.
    pub with: Vec<Feature>,
    /// A fault of the driver that the checker must detect.
    pub planted: Option<Planted>,
}

/// Returns whether a scenario can run on a backend.
#[must_use]
pub fn supports(driver: &str, scenario: Scenario) -> bool {
    match scenario {
        Scenario::Mixed => true,
        Scenario::Slow => driver != "sqlite",
        Scenario::Failover => ["redis", "postgres"].contains(&driver),
        Scenario::Full | Scenario::FullVolatile => driver == "redis",
        Scenario::Password => ["redis", "postgres", "mysql"].contains(&driver),
    }
}

/// Starts a server, and runs and checks the program of a seed.
///
/// # Errors
/// When the server does not start, or does not fail over.
pub async fn run(plan: &Plan) -> Result<(Program, Outcome), BoxError> {
    let mut backend = match plan.scenario {
        scenario if !supports(&plan.driver, scenario) => {
            return Err(format!("driver `{}` does not support this scenario", plan.driver).into());
        }
        Scenario::Failover => backend::start_replicated(&plan.driver, plan.seed).await?,
        _ => backend::start(&plan.driver).await?,
    };
    backend.prepare(plan.scenario).await?;
    let (mut stage, host) = Stage::open(backend, plan.scenario).await;
    let driver = host.connect(Client::Observer).await?;
    let program = generate(plan.seed, Target::Real(&*driver, plan.scenario), &plan.with);
    driver.close().await?;
    let history = tokio::select! {
        history = play(&program, Arc::new(host), plan.planted) => history?,
        error = stage.serve() => return Err(error),
    };
    let (violations, excused) = check(&program, &history);
    Ok((
        program,
        Outcome {
            history,
            violations,
            excused,
        },
    ))
}
