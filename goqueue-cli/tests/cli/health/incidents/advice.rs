//! Carries out the advice of a problem. The command cannot reach a backend in memory, so this makes
//! the calls of the library that it would make. `processes.rs` uses the command itself.

use goqueue::{
    JobId,
    config::parse_duration,
    limit::Limit,
    log::{GroupName, Letters, TopicName},
    select::{JobSelection, State},
};

use super::super::scene::Scene;

/// Returns the commands of the first thing that a fix advises. Alternatives follow a `;` or an `or`.
pub(in crate::health) fn first_commands(fix: &str) -> Vec<Vec<String>> {
    let first = fix.split("; ").next().unwrap();
    let first = first.split(", or ").next().unwrap();

    let quoted = first.split('`').skip(1).step_by(2);
    let commands = quoted.filter_map(|text| text.strip_prefix("goqueue "));
    commands.map(|text| shlex::split(text).unwrap()).collect()
}

/// Does `by_hand`, and then runs the first commands of the only problem.
pub(super) async fn follow(scene: &Scene, begins: &str, by_hand: impl Future<Output = ()>) {
    let fix = scene.found().await.problems.remove(0).fix;
    assert!(fix.starts_with(begins), "{fix}");

    by_hand.await;
    for command in first_commands(&fix) {
        let words = Vec::from_iter(command.iter().map(String::as_str));
        run(scene, &words).await;
    }
}

/// Follows the advice on the jobs that have died of an incident, which are a problem of their own
/// once it is over.
pub(super) async fn retry_dead_letters(scene: &Scene) {
    if let [only] = &scene.found().await.problems[..]
        && only.kind == "dead_letters"
    {
        follow(scene, "fix the cause", async {}).await;
    }
}

async fn run(scene: &Scene, command: &[&str]) {
    let log = scene.log.admin();
    let topic = |name: &str| TopicName::new(name).unwrap();

    match command {
        ["run-now", jobs @ ..] => drop(select(scene, jobs).run_now().await.unwrap()),
        ["stop-run", jobs @ ..] => {
            let runs = select(scene, jobs).state(State::Running);
            assert!(runs.stop_runs().await.unwrap() > 0);
        }
        ["dead", "retry", jobs @ ..] => {
            let letters = select(scene, jobs).state(State::Dead);
            letters.retry().await.unwrap();
        }
        [
            "limit",
            "set",
            name,
            "--queues",
            queue,
            "--concurrency",
            most,
        ] => {
            let limit = Limit::new([*queue]).concurrency(most.parse().unwrap());
            scene.queue.set_limit(name, limit).await.unwrap();
        }
        ["log", "run-now", name, group] => {
            let group = GroupName::new(group.strip_prefix("--group=").unwrap()).unwrap();
            log.retry_now(&topic(name), &group).await.unwrap();
        }
        ["log", "dead", "requeue", name, "--all"] => {
            let letters = topic(&format!("{name}_dlq"));
            log.requeue(&letters, &Letters::All).await.unwrap();
        }
        _ => panic!("cannot run {command:?}"),
    }
}

fn select(scene: &Scene, arguments: &[&str]) -> JobSelection {
    let mut jobs = scene.queue.jobs();
    let mut ids = Vec::new();

    let mut words = arguments.iter().flat_map(|word| word.splitn(2, '='));
    while let Some(word) = words.next() {
        let mut value = || words.next().unwrap();
        jobs = match word {
            "--all-queues" => jobs,
            "--retries" => jobs.state(State::Retrying),
            "--name" => jobs.name(value()),
            "--error" => jobs.error(value()),
            "--group" => jobs.group(value()),
            "--running-for" => jobs.running_for(parse_duration(value()).unwrap()),
            "--newer-than" => jobs.newer_than(parse_duration(value()).unwrap()),
            _ => match word.parse::<JobId>() {
                Ok(id) => {
                    ids.push(id);
                    jobs
                }
                Err(_) => jobs.queue(word),
            },
        };
    }

    if ids.is_empty() { jobs } else { jobs.ids(ids) }
}
