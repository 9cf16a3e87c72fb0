//! `goqueue history`

use goqueue::history::Period;

use super::{
    jobs::{Receipt, work},
    places::{Kind, Place, on_backends},
    schema::compare_fields,
};

on_backends!(the_runs_of_a_worker_that_has_ended_are_shown: redis, mysql, postgres, sqlite);
async fn the_runs_of_a_worker_that_has_ended_are_shown(kind: Kind) {
    let place = Place::new(kind).await;
    let queue = place.queue().await;
    // A worker that stops gives up its report if the server stalls.
    for _ in 0..10 {
        if queue.history(Period::Day).await.unwrap().jobs.is_empty() {
            queue.enqueue(Receipt { order: "1".into() }).await.unwrap();
            work(&queue, true).await;
        }
    }
    let run = |args: &[&str]| place.run(&[&["history", "--period", "day"], args].concat());
    let all = run(&["--json"]).json();
    compare_fields("goqueue history --json", &all);
    assert!(all["runs"]["succeeded"].as_u64() > Some(0), "{all}");
    let table = run(&["--queue", "mail"]).out();
    assert!(table.contains("mail.receipt"), "{table}");
    if matches!(kind, Kind::Sqlite) {
        assert_eq!(run(&["--by-time"]).out().lines().count(), 1 + 48);
        assert!(run(&["--name", "other"]).stderr.contains("no such runs"));
        let refusal = place.run(&["history", "--period", "year"]).refused(2);
        assert!(refusal.contains("`hour`, `day` or `month`"), "{refusal}");
    }
    place.leave().await;
}
