//! Random histories that are replayed on a driver and on the model, which must give the same
//! results. The model is the store of the in-memory driver, with a clock that the replay moves.

mod admin;
mod history;
mod ops;
mod replay;

use futures_util::future::join_all;
use proptest::{
    strategy::{Strategy, ValueTree},
    test_runner::{Config, RngAlgorithm, TestRng, TestRunner},
};

use crate::{harness::Harness, tools::Bench};

use history::{Allowed, histories};
use ops::Op;
use replay::{Broken, Replay};

/// The environment variable that sets the seed of the random histories. The default is 1.
const SEED: &str = "GOQUEUE_TEST_SEED";
/// The environment variable that sets the number of histories. The default is `Timing::histories`.
const HISTORIES: &str = "GOQUEUE_TEST_HISTORIES";
/// The number of simpler histories that are tried after a failure.
const SIMPLER: u32 = 400;

/// Compares a driver with the model.
pub(crate) async fn check(harness: &dyn Harness) {
    let seed = number_in(SEED).unwrap_or(1);
    let count = number_in(HISTORIES).unwrap_or(harness.timing().histories.into());
    let allowed = Allowed::by(Bench::new(harness).await.can());

    let mut runner = runner(seed);
    let mut trees: Vec<_> = (0..count)
        .map(|_| {
            histories(allowed)
                .new_tree(&mut runner)
                .expect("a history can be generated")
        })
        .collect();

    if harness.timing().is_virtual {
        for tree in &mut trees {
            if let Err(Broken(broken)) = replayed(harness, &tree.current()).await {
                let (history, broken) = simplified(harness, tree, broken).await;
                show(seed, &history, &broken);
            }
        }
    } else {
        // With a real clock, histories mostly wait, so they run concurrently. Failures are not
        // simplified, because that would take too long.
        let histories: Vec<_> = trees.iter().map(ValueTree::current).collect();
        let replays = histories.iter().map(|history| replayed(harness, history));
        for (history, outcome) in histories.iter().zip(join_all(replays).await) {
            if let Err(Broken(broken)) = outcome {
                show(seed, history, &broken);
            }
        }
    }
}

fn show(seed: u64, history: &[Op], broken: &str) -> ! {
    let ops: String = history.iter().map(|op| format!("\n  {op:?}")).collect();
    panic!("{broken}\nin this history, generated with {SEED}={seed}:{ops}");
}

async fn replayed(harness: &dyn Harness, history: &[Op]) -> Result<(), Broken> {
    let bench = Bench::new(harness).await;
    let another = bench.another().await;
    Replay::new(&bench, another).run(history).await
}

/// Finds a simpler history that still fails.
async fn simplified(
    harness: &dyn Harness,
    tree: &mut impl ValueTree<Value = Vec<Op>>,
    broken: String,
) -> (Vec<Op>, String) {
    let mut simplest = (tree.current(), broken);
    let mut moved = tree.simplify();
    for _ in 0..SIMPLER {
        if !moved {
            break;
        }

        let history = tree.current();
        moved = match replayed(harness, &history).await {
            Err(Broken(broken)) => {
                simplest = (history, broken);
                tree.simplify()
            }
            _ => tree.complicate(),
        };
    }

    simplest
}

/// Reads a number from an environment variable.
fn number_in(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    let number = text.parse();
    Some(number.unwrap_or_else(|_| panic!("expected a number in {variable}, got `{text}`")))
}

fn runner(seed: u64) -> TestRunner {
    let mut bytes = [0; 32];
    bytes[..8].copy_from_slice(&seed.to_le_bytes());
    let rng = TestRng::from_seed(RngAlgorithm::ChaCha, &bytes);

    TestRunner::new_with_rng(
        Config {
            failure_persistence: None,
            ..Config::default()
        },
        rng,
    )
}
