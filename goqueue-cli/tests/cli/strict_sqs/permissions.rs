//! Commands and pages name the permission that they lack.

use super::{Account, page};
use crate::{
    places::{Kind, on_backends},
    web::Web,
};

on_backends!(a_command_names_the_missing_permission: sqs, sqs_fifo);
async fn a_command_names_the_missing_permission(kind: Kind) {
    let account = Account::new(kind, 2, None).await;
    account.run("enqueue n 1 --queue mail").out();

    for (action, queues, line, code) in [
        ("sqs:ListQueues", "", "queues", 1),
        ("sqs:ListQueues", "", "erase --tag t --yes", 1),
        ("sqs:GetQueueUrl", "", "enqueue n 1 --queue mail", 1),
        ("sqs:GetQueueUrl", "", "backlog mail", 1),
        ("sqs:GetQueueUrl", "mail-dead", "queues", 1),
        ("sqs:GetQueueUrl", "mail-dead", "dead list mail", 1),
        ("sqs:GetQueueUrl", "mail-dead", "dead purge mail --yes", 1),
        ("sqs:GetQueueUrl", "mail-dead", "doctor", 1),
        ("sqs:GetQueueAttributes", "", "stats mail", 1),
        ("sqs:SendMessage", "", "enqueue n 1 --queue mail", 1),
        ("sqs:SendMessage", "", "dead retry mail --all", 1),
        ("sqs:SendMessage", "mail-dead", "doctor", 1),
        ("sqs:ReceiveMessage", "", "dead list mail", 1),
        ("sqs:DeleteMessage", "", "purge mail --yes", 1),
        ("sqs:DeleteMessage", "", "dead purge mail --yes", 1),
        // The list is complete, but its dead letters stay hidden.
        ("sqs:ChangeMessageVisibility", "", "dead list mail", 0),
    ] {
        account.deny(action, queues);
        let answer = account.run(line);
        assert_eq!(answer.code, Some(code), "{answer:?}");

        let said = answer.stdout + &answer.stderr;
        assert!(
            said.contains(&format!("needs `{action}`")) && said.contains(queues),
            "{said}"
        );
        assert!(!said.contains("create-queue"), "{said}");
    }
    account.place.leave().await;
}

on_backends!(a_page_names_the_missing_permission: sqs, sqs_fifo);
async fn a_page_names_the_missing_permission(kind: Kind) {
    let account = Account::new(kind, 2, None).await;
    for (action, queues, link) in [
        ("sqs:ListQueues", "", ""),
        ("sqs:GetQueueUrl", "mail-dead", ""),
        ("sqs:GetQueueAttributes", "", ""),
        ("sqs:ReceiveMessage", "", "view=failures"),
        ("sqs:ReceiveMessage", "", "queue=mail"),
    ] {
        account.deny(action, queues);
        let (_, text) = page(&Web::start(&account.place, &[]), link).await;
        assert!(
            text.contains(action) && !text.contains("No problems found"),
            "{link}: {text}"
        );
    }
    account.place.leave().await;
}
