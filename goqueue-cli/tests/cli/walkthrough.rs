//! Runs each command of `docs/src/fixing-failing-jobs.md`, and compares its output with the page.

#[path = "incidents.rs"]
mod shop;

use std::{path::Path, process::Command};

use goqueue as api;

use super::{
    golden::{id_in, steady},
    places::{Kind, Place, on_backends},
    program::{Answer, goqueue, run},
};

const PAGE: &str = include_str!("../../../docs/src/fixing-failing-jobs.md");

/// A step of the page.
enum Step<'a> {
    /// A comment that says what happens in the shop.
    Scene(&'a str),
    /// A command and its output.
    Command { line: &'a str, answer: String },
}

fn steps(section: &str) -> Vec<Step<'_>> {
    let mut steps = Vec::new();
    let mut is_console = false;
    for line in section.lines() {
        match (line, line.strip_prefix("$ "), steps.last_mut()) {
            ("```console" | "```", ..) => is_console = line != "```",
            (_, Some(line), _) if is_console => steps.push(Step::Command {
                line,
                answer: String::new(),
            }),
            (.., Some(Step::Command { answer, .. })) if is_console => {
                *answer += &format!("{line}\n");
            }
            _ => steps.extend(
                line.strip_prefix("<!-- ")
                    .map(|scene| Step::Scene(scene.trim_end_matches(" -->"))),
            ),
        }
    }
    steps
}

/// The IDs of the page and those of this run, in order of appearance.
#[derive(Default)]
struct Ids(Vec<(String, String)>);

impl Ids {
    fn learn(&mut self, shown: &str, answered: &str) {
        let (mut shown, mut answered) = (shown, answered);
        while let (Some(a), Some(b)) = (id_in(shown), id_in(answered)) {
            let pair = (shown[a..a + 36].to_owned(), answered[b..b + 36].to_owned());
            if !self.0.contains(&pair) {
                self.0.push(pair);
            }
            (shown, answered) = (&shown[a + 36..], &answered[b + 36..]);
        }
    }

    fn in_place(&self, line: &str) -> String {
        let replace = |line: String, (shown, real): &(String, String)| line.replace(shown, real);
        self.0.iter().fold(line.to_owned(), replace)
    }
}

/// Runs a line in a shell where `goqueue` is the program under test.
fn shell(place: &Place, line: &str) -> Answer {
    let bin = Path::new(env!("CARGO_BIN_EXE_goqueue")).parent().unwrap();
    let path = std::env::var("PATH").unwrap();
    let clean = goqueue();
    let mut command = Command::new("sh");
    for (name, value) in clean.get_envs() {
        if value.is_none() {
            command.env_remove(name);
        }
    }
    command
        .args(["-e", "-c", line])
        .env("PATH", format!("{}:{path}", bin.display()))
        .env("GOQUEUE_CONFIG", &place.config)
        .current_dir(place.config.parent().unwrap());
    run(&mut command)
}

/// Gives all workers the name that they have on the page, which has no spaces at the ends of lines.
fn on_one_worker(text: &str) -> String {
    let own = format!(":{}\n", std::process::id());
    let line = |line: &str| match line.rsplit_once(" on ").filter(|_| line.ends_with(&own)) {
        Some((start, _)) => format!("{start} on web-1:4242\n"),
        None => format!("{}\n", line.trim_end()),
    };
    text.split_inclusive('\n').map(line).collect()
}

async fn incident(kind: Kind, title: &str) {
    let place = Place::with(kind, "finished.keep = '7d'").await;
    let queue = place.queue().await;
    let section = PAGE
        .split("\n## ")
        .find(|section| section.starts_with(title));
    let (mut ids, mut commands) = (Ids::default(), 0);
    for step in steps(section.unwrap()) {
        match step {
            Step::Scene("a bad deploy") => shop::bad_deploy(&queue).await,
            Step::Scene("a flood") => shop::flood(&queue).await,
            Step::Scene("a stuck workflow") => drop(shop::stuck_workflows(&queue).await),
            Step::Scene("finished orders") => shop::finished_orders(&queue).await,
            Step::Scene("workers run") => shop::work(&queue, false).await,
            Step::Scene(other) => panic!("unknown scene `{other}`"),
            Step::Command { line, answer } => {
                let out =
                    on_one_worker(&shell(&place, &format!("{} 2>&1", ids.in_place(line))).out());
                ids.learn(&answer, &out);
                assert_eq!(steady(&out), steady(&answer), "{kind:?}: $ {line}");
                commands += 1;
            }
        }
    }
    assert!(commands >= 4, "only {commands} commands were found");
    place.leave().await;
}

on_backends!(a_bad_deploy: redis, mysql, postgres);
async fn a_bad_deploy(kind: Kind) {
    incident(kind, "A bad deploy").await;
}

on_backends!(a_flood: redis, mysql, postgres);
async fn a_flood(kind: Kind) {
    incident(kind, "A tenant floods").await;
}

on_backends!(a_stuck_workflow: redis, mysql, postgres);
async fn a_stuck_workflow(kind: Kind) {
    incident(kind, "A workflow is stuck").await;
}

on_backends!(an_order_and_its_erasure: redis, mysql, postgres);
async fn an_order_and_its_erasure(kind: Kind) {
    incident(kind, "What happened").await;
}
