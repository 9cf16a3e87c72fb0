//! `goqueue group`, `goqueue backlog`, and what other commands say about blocked jobs.

use super::{
    places::{Kind, Place, on_backends},
    schema::{compare, compare_fields},
};

/// Keys have no control characters, but may turn the text around.
const HOSTILE: &str = "acme\u{202e}`$(x)";
const ESCAPED: &str = "acme\\u{202e}`$(x)";

on_backends!(a_group_is_listed_held_and_resumed: sqlite, redis);
async fn a_group_is_listed_held_and_resumed(kind: Kind) {
    let place = Place::new(kind).await;
    let (queue, mut last) = (place.queue().await, String::new());
    for _ in 0..5 {
        let job = queue.enqueue_raw("import.row", "{}").queue("imports");
        let job = job.group(HOSTILE).group_concurrency(2).group_rate("9/s");
        last = job.await.unwrap().id().to_string();
    }
    let run = |line: &str| place.run(&Vec::from_iter(line.split(' ')));
    let on_group = |line: &str| run(&format!("group {line} imports {HOSTILE}"));
    assert_eq!(
        run("group list").out(),
        format!(
            "QUEUE    BLOCKED  PLACES  RATE  STATE  GROUP\nimports        3  2 of 2  9/s   full   {ESCAPED}\n"
        )
    );
    assert!(
        run("queues")
            .out()
            .contains("ready: 2 can start, 3 waiting for a group")
    );
    assert_eq!(
        run("backlog").out(),
        "QUEUE    STARTABLE  RUNNING  KEY  GROUP  PAUSE  LIMIT  SIGNAL  CHILD\n\
         imports          2        0    0      3      0      0       0      0\n"
    );
    let shown = run(&format!("show imports {last}")).out();
    for expected in [
        format!("why           Its group `{ESCAPED}` has no free place at a concurrency of 2.\n"),
        format!("group         {ESCAPED}\n"),
    ] {
        assert!(shown.contains(&expected), "{shown}");
    }

    let open = on_group("show --json").json();
    let group = format!("group `{ESCAPED}` of `imports`");
    assert_eq!(
        on_group("hold --for 1h").out(),
        format!("holding {group} for 1h\n")
    );
    assert!(
        on_group("hold --for 1m")
            .out()
            .contains("is already held until 2")
    );
    assert!(on_group("show").out().contains("held since"));
    let unknown = run("group hold imports acne");
    assert!(
        unknown.stderr.contains("no job of group `acne`"),
        "{unknown:?}"
    );
    assert!(unknown.out().ends_with("until it is resumed\n"));
    let shown = run(&format!("show imports {last} --json")).json();
    assert_eq!(shown["reasons"][0]["reason"], "group_held");
    assert_eq!(shown["group"], HOSTILE);
    let backlog = run("backlog imports --json").json();
    assert_eq!(backlog["queues"][0]["startable"], 0);
    compare("goqueue backlog --json", &[backlog]);

    run("limit set tokens --queues imports --budget 5/1d").out();
    let held = run("group list --json").json();
    let empty = run("group show imports acne --json").json();
    run("limit reset tokens").out();

    // Only a worker uses up a budget. `tenants.rs` has the real output.
    let mut spent = empty.clone();
    spent["budgets"][0]["held_until"] = 1.into();
    compare("goqueue group show --json", &[open, empty, spent]);
    compare_fields("goqueue group list --json", &held);

    assert_eq!(on_group("resume").out(), format!("resumed {group}\n"));
    assert_eq!(on_group("resume").out(), format!("{group} is not held\n"));
    for (line, code, expected) in [
        ("group hold imports", 2, "<KEY>"),
        ("group hold imports a --for soon", 2, "--for"),
        ("group list --limit 101", 2, "--limit"),
        (
            "group hold imports a\u{1b}[2J",
            1,
            "without control characters",
        ),
    ] {
        let said = run(line).refused(code);
        assert!(
            said.contains(expected) && !said.contains('\u{1b}'),
            "{line}: {said}"
        );
    }
    place.leave().await;
}

on_backends!(sqs_refuses_groups_and_estimates_the_backlog: sqs);
async fn sqs_refuses_groups_and_estimates_the_backlog(kind: Kind) {
    let place = Place::new(kind).await;
    place
        .run(&["enqueue", "n", "1", "--queue", "mail", "--group", "a"])
        .out();
    for args in [
        &["group", "list", "mail"][..],
        &["group", "hold", "mail", "a"],
    ] {
        let said = place.run(args).refused(1);
        assert!(said.contains("a queue of its own"), "{said}");
    }
    let backlog = place.run(&["backlog", "mail", "--json"]).json();
    assert_eq!(backlog["queues"][0]["is_estimate"], true);
    place.leave().await;
}
