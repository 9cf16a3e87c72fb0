//! Each subcommand and page works with the habits of the real service.

use super::{Account, page};
use crate::{
    jobs::{Welcome, counts},
    places::{Kind, Place, on_backends},
    serve::Served,
    web::Web,
};

fn first_dead_letter(account: &Account) -> String {
    let listed = account.run("dead list mail --json").json();
    listed["dead_letters"][0]["id"].as_str().unwrap().into()
}

on_backends!(jobs_are_managed_without_listing_queues: sqs, sqs_fifo);
async fn jobs_are_managed_without_listing_queues(kind: Kind) {
    let account = Account::new(kind, 1, Some(1)).await;
    account.deny("sqs:ListQueues", "");
    let queue = &account.direct;

    account.run("pause mail").out();
    assert!(queue.paused("mail").await.unwrap().is_some());

    let job = account.run("enqueue n 1 --queue mail").out();
    let job = job.trim();
    let batch = queue.batch("b").enqueue_all([Welcome { user_id: 1 }]);
    let batch = batch.await.unwrap().id();
    let mut flow = queue.workflow("w");
    let _ = flow.add("first", Welcome { user_id: 2 }).id();
    let flow = flow.enqueue().await.unwrap().id();

    for line in [
        "resume mail",
        "stats mail",
        "stats mail --watch --count 1",
        "backlog mail",
        "history",
        "workers",
        "migrate",
        "config check",
        "doctor",
        &format!("show mail {job}"),
        &format!("stop-run mail {job}"),
        &format!("cancel mail {job}"),
        "cancel mail --name other --yes",
        "signal paid true",
        "send review true",
        "finished list",
        "schedule set s n 1 --every 1h --queue mail",
        "schedule list",
        "schedule next s",
        "schedule run s",
        "schedule pause s",
        "schedule resume s",
        "schedule delete s",
        "limit set l --queues mail --concurrency 1",
        "limit list",
        "limit hold l --for 1m",
        "limit resume l",
        "limit reset l",
        "batch list",
        &format!("batch show {batch}"),
        &format!("batch cancel {batch}"),
        "workflow list",
        &format!("workflow show {flow}"),
        &format!("workflow cancel {flow}"),
    ] {
        account.run(line).out();
    }
    account.place.leave().await;
}

on_backends!(dead_letters_are_managed_without_listing_queues: sqs, sqs_fifo);
async fn dead_letters_are_managed_without_listing_queues(kind: Kind) {
    let run = async |line: &str, ready_and_dead| {
        let account = Account::new(kind, 12, Some(2)).await;
        account.deny("sqs:ListQueues", "");

        account
            .run(&line.replace("ID", &first_dead_letter(&account)))
            .out();
        assert_eq!(counts(&account.direct).await, ready_and_dead, "{line}");
        account.place.leave().await;
    };

    run("dead show mail ID", (0, 12)).await;
    run("dead delete mail ID --yes", (0, 11)).await;
    run("dead retry mail --all --reason exhausted", (12, 0)).await;
    run("dead purge mail --yes", (0, 0)).await;
}

on_backends!(a_queue_is_moved_and_purged_without_listing_queues: sqs, sqs_fifo);
async fn a_queue_is_moved_and_purged_without_listing_queues(kind: Kind) {
    let account = Account::new(kind, 3, Some(3)).await;
    account.deny("sqs:ListQueues", "");

    let target = Place::new(Kind::Sqlite).await;
    account.run("enqueue n 1 --queue mail").out();
    let moved = account
        .place
        .run(&["move", "mail", "--yes", "--to", &target.url]);
    moved.out();
    assert_eq!(counts(&account.direct).await, (0, 0));
    assert_eq!(counts(&target.queue().await).await, (1, 3));

    account.run("enqueue n 2 --queue mail").out();
    account.run("purge mail --yes").out();
    assert_eq!(counts(&account.direct).await, (0, 0));

    target.leave().await;
    account.place.leave().await;
}

on_backends!(all_queues_are_shown_with_the_whole_policy: sqs, sqs_fifo);
async fn all_queues_are_shown_with_the_whole_policy(kind: Kind) {
    let account = Account::new(kind, 3, Some(4)).await;
    assert_eq!(account.run("queues --json").json()["queues"][0]["dead"], 3);
    assert!(account.run("doctor").out().contains("none refused"));
    for line in [
        "stats",
        "backlog",
        "dead list --all-queues",
        "erase --tag t --yes",
    ] {
        account.run(line).out();
    }

    let (status, reply) = Served::start(&account.place).ask("GET /v1/queues", "", "");
    assert!(status == 200 && reply.contains("mail"), "{reply}");

    let job = format!("queue=mail&job={}", first_dead_letter(&account));
    let web = Web::start(&account.place, &[]);
    for link in [
        "view=failures",
        "queue=mail",
        "view=search&name=mail.welcome",
        &job,
    ] {
        let (status, text) = page(&web, link).await;
        assert!(
            status == 200 && text.contains("post office"),
            "{link}: {text}"
        );
    }
    for view in [
        "retries",
        "finished",
        "schedules",
        "batches",
        "workflows",
        "limits",
        "history",
        "workers",
        "backend",
    ] {
        let (status, text) = page(&web, &format!("view={view}")).await;
        assert!(
            status == 200 && !text.contains("failed to"),
            "{view}: {text}"
        );
    }
    assert!(page(&web, "").await.1.contains("3 jobs died"));
    account.place.leave().await;
}

fn count_as(account: &Account, count: &'static str) {
    account.proxy.rewrite(move |_, _, reply| {
        if let Some(visible) = reply.pointer_mut("/Attributes/ApproximateNumberOfMessages") {
            *visible = count.into();
        }
    });
}

on_backends!(a_retry_fails_if_it_has_not_read_all_dead_letters: sqs);
async fn a_retry_fails_if_it_has_not_read_all_dead_letters(kind: Kind) {
    let account = Account::new(kind, 3, None).await;
    // As if another process kept hiding five more.
    count_as(&account, "8");

    let answer = account.run("dead retry mail --all --reason exhausted");
    assert_eq!(answer.code, Some(1), "{answer:?}");
    assert!(answer.stderr.contains("about 5 dead letters"), "{answer:?}");
    assert_eq!(counts(&account.direct).await, (3, 0));
    account.place.leave().await;
}

on_backends!(an_old_count_of_zero_skips_no_confirmation: sqs);
async fn an_old_count_of_zero_skips_no_confirmation(kind: Kind) {
    let account = Account::new(kind, 3, None).await;
    count_as(&account, "0");

    assert_eq!(account.run("dead purge mail").code, Some(2));
    assert_eq!(counts(&account.direct).await, (0, 3));
    account.place.leave().await;
}

on_backends!(a_schedule_without_a_state_store_names_the_setting: sqs);
async fn a_schedule_without_a_state_store_names_the_setting(kind: Kind) {
    let place = Place::new(kind).await;
    let said = place
        .run(&["schedule", "set", "s", "n", "1", "--every", "1h"])
        .refused(1);
    assert!(said.contains("`state.url`"), "{said}");
    place.leave().await;
}
