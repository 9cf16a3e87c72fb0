//! Reduces a failing program to the few lines that matter.

use serde_json::Value;

use crate::{Options, Program, simulate};

/// The most calls to the backend in all runs of one search.
const MOST_CALLS: u64 = 3_000_000;

/// Removes all that a program does not need to break this rule. With a large fleet it may give up
/// earlier.
#[must_use]
pub fn shrink(program: &Program, rule: &str, options: Options) -> Program {
    let (mut best, mut calls) = (program.clone(), 0);
    loop {
        let before = best.clone();
        // Each part, outer ones first. A change leaves the positions of the earlier parts as they
        // are.
        let mut at = 0;
        while calls < MOST_CALLS
            && let Ok(whole) = serde_json::to_value(&best)
            && let Some((path, part)) = removals(&whole).into_iter().nth(at)
        {
            let mut smaller = whole;
            match (smaller.pointer_mut(&path), part) {
                (Some(Value::Array(items)), Part::Items(range)) => drop(items.drain(range)),
                (Some(Value::Object(fields)), Part::Field(name)) => drop(fields.remove(&name)),
                _ => {}
            }
            let smaller = serde_json::from_value::<Program>(smaller).ok();
            let smaller =
                smaller.filter(|one| (&one.setup, &one.steps) != (&best.setup, &best.steps));
            let fails = |one: &Program| {
                let outcome = simulate(one, options);
                calls += outcome.history.calls;
                outcome.violations.iter().any(|one| one.rule == rule)
            };
            match smaller.filter(fails) {
                Some(smaller) => best = smaller,
                None => at += 1,
            }
        }
        if best == before {
            return best;
        }
    }
}

enum Part {
    Items(std::ops::Range<usize>),
    Field(String),
}

/// Lists all that can be removed, each with the path of the list or the object that has it.
fn removals(whole: &Value) -> Vec<(String, Part)> {
    let mut found = Vec::new();
    // The steps first, since each run gets shorter with them.
    let mut open = std::collections::VecDeque::from(["/steps".to_owned(), "/setup".to_owned()]);
    while let Some(path) = open.pop_front() {
        match whole.pointer(&path) {
            Some(Value::Array(items)) => {
                let sizes = std::iter::successors(Some(items.len()), |size| {
                    (*size > 1).then(|| size.div_ceil(2))
                });
                for size in sizes.filter(|size| *size > 0) {
                    let ranges = (0..items.len())
                        .step_by(size)
                        .rev()
                        .map(|at| at..items.len().min(at + size));
                    found.extend(ranges.map(|range| (path.clone(), Part::Items(range))));
                }
                open.extend((0..items.len()).map(|at| format!("{path}/{at}")));
            }
            Some(Value::Object(fields)) => {
                for (name, field) in fields {
                    // As a batch, a workflow would lose the order of its jobs, which the checker
                    // expects.
                    if !(name == "is_workflow"
                        || field.is_null()
                        || *field == false
                        || *field == "0s"
                        || *field == Value::Array(Vec::new()))
                    {
                        found.push((path.clone(), Part::Field(name.clone())));
                        open.push_back(format!("{path}/{name}"));
                    }
                }
            }
            _ => {}
        }
    }
    found
}
