//! The findings on badly configured queues and connections, and the commands that fix them.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{collections::BTreeMap, process::Command};

use crate::support::*;
use aws_sdk_sqs::types::QueueAttributeName as Attribute;
use goqueue_core::{
    Config,
    driver::{Driver, Finding, FindingStatus, Inspect},
};
use tokio::net::TcpListener;

const KINDS: [Kind; 2] = [Kind::Standard, Kind::Fifo];
const SERVED: &str = "worker.queues = { mail = 1 }";

async fn diagnose(url: &str, text: &str) -> Vec<Finding> {
    // A slow response would be a finding.
    let patient = "worker.lease = '10m'\n[sqs]\nresponse_timeout = '5m'\nconnect_timeout = '60s'";
    let patient = if text.contains("[sqs]") { "" } else { patient };
    let config = Config::from_toml(&format!("{text}\n{patient}"))
        .unwrap()
        .with_driver(url);
    let findings = goqueue_sqs::diagnose(config).await;
    let shown = format!("{findings:?}");
    for secret in ["test-secret", "test-session", "hunter2"] {
        assert!(!shown.contains(secret), "{shown}");
    }
    findings
}

/// Returns the finding of a check that contains this text.
fn about<'a>(findings: &'a [Finding], check: &str, part: &str) -> &'a Finding {
    let is_it = |finding: &&Finding| finding.check == check && finding.found.contains(part);
    let found = findings.iter().find(is_it);
    found.unwrap_or_else(|| panic!("no finding for `{check}` contains `{part}`: {findings:#?}"))
}

fn are_good(findings: &[Finding]) {
    let is_good = |finding: &Finding| finding.status == FindingStatus::Good;
    assert!(findings.iter().all(is_good), "{findings:#?}");
}

/// Returns the URL without `create_queues`.
fn strict(url: &str) -> String {
    url.replace("create_queues=true", "create_queues=false")
}

/// Creates a queue with a job and a dead letter.
async fn fill(url: &str, name: &str) {
    let driver = connect(url).await;
    driver.push(vec![job(name, "dies")]).await.unwrap();
    let taken = next(&driver, name, PATIENCE).await;
    settle(&driver, &taken.lease, dead("for good")).await;
    driver.push(vec![job(name, "stays")]).await.unwrap();
}

/// Returns every queue with the prefix, and its attributes.
async fn all_queues(url: &str) -> BTreeMap<String, BTreeMap<String, String>> {
    let client = raw(url);
    let prefix = on_sqs(url, "");
    let prefix = prefix.trim_end_matches(".fifo");
    let listed = client.list_queues().queue_name_prefix(prefix).send();
    let mut all = BTreeMap::new();
    for queue in listed.await.unwrap().queue_urls.unwrap_or_default() {
        let call = client.get_queue_attributes().queue_url(&queue);
        let answer = call.attribute_names(Attribute::All).send().await.unwrap();
        let attributes = answer.attributes.unwrap_or_default().into_iter();
        let attributes = attributes.map(|(name, value)| (name.to_string(), value));
        all.insert(queue, attributes.collect());
    }
    all
}

async fn set(url: &str, name: &str, attributes: &[(Attribute, &str)]) {
    let mut call = raw(url)
        .set_queue_attributes()
        .queue_url(url_of(url, name).await);
    for (attribute, value) in attributes {
        call = call.attributes(attribute.clone(), *value);
    }
    call.send().await.unwrap();
}

/// Runs the first command of a fix.
async fn apply_fix(url: &str, finding: &Finding) {
    let fix = finding.fix.as_deref().unwrap();
    let command = fix.split('`').nth(1).unwrap();
    let words = shlex::split(command).unwrap();
    let value = |option: &str| {
        let at = words.iter().position(|word| word == option);
        at.map(|at| words[at + 1].as_str())
    };
    let endpoint = url.split("endpoint=").nth(1).unwrap();
    assert!(
        endpoint.starts_with(value("--endpoint-url").unwrap()),
        "{command}"
    );
    assert_eq!(value("--region"), Some("us-east-1"), "{command}");
    let text = value("--attributes").unwrap();
    let attributes: BTreeMap<String, String> = if text.starts_with('{') {
        serde_json::from_str(text).unwrap()
    } else {
        let pairs = text.split(',').map(|pair| pair.split_once('=').unwrap());
        pairs
            .map(|(name, value)| (name.into(), value.into()))
            .collect()
    };
    let attributes = attributes
        .into_iter()
        .map(|(name, value)| (Attribute::from(name.as_str()), value));
    let (client, attributes) = (raw(url), Some(attributes.collect()));
    match (&*words[2], value("--queue-url"), value("--queue-name")) {
        ("set-queue-attributes", Some(queue), None) => {
            let call = client.set_queue_attributes().queue_url(queue);
            call.set_attributes(attributes).send().await.unwrap();
        }
        ("create-queue", None, Some(name)) => {
            let call = client.create_queue().queue_name(name);
            call.set_attributes(attributes).send().await.unwrap();
        }
        _ => panic!("{command}"),
    }
}

on_services!(good_queues_have_no_problems_and_stay_unchanged);
async fn good_queues_have_no_problems_and_stay_unchanged(service: Service) {
    for kind in KINDS {
        let url = service.url(kind);
        fill(&url, "mail").await;
        let before = all_queues(&url).await;
        assert_eq!(before.len(), 2, "{before:?}");
        for url in [url.clone(), strict(&url)] {
            let findings = diagnose(&url, SERVED).await;
            are_good(&findings);
            about(&findings, "reachable", "us-east-1 at http://127.0.0.1:");
            about(&findings, "permissions", "none refused");
            about(
                &findings,
                "queues",
                &format!("`{}`", on_sqs(&url, "mail-dead")),
            );
        }
        assert_eq!(before, all_queues(&url).await, "{}", service.name);
        let driver = connect(&url).await;
        let job = next(&driver, "mail", PATIENCE).await;
        assert_eq!((job.attempt, &job.body[..]), (1, &b"stays"[..]));
        assert_eq!(driver.stats(&queue("mail")).await.unwrap().dead, 1);
    }
}

on_services!(attributes_that_lose_jobs_are_found_and_their_commands_fix_them);
async fn attributes_that_lose_jobs_are_found_and_their_commands_fix_them(service: Service) {
    for kind in KINDS {
        let create = service.url(kind);
        fill(&create, "mail").await;
        let url = strict(&create);
        let (jobs, letters) = (on_sqs(&url, "mail"), on_sqs(&url, "mail-dead"));
        let policy = |target: &str, count: u32| {
            let arn = format!("arn:aws:sqs:us-east-1:000000000000:{target}");
            format!(r#"{{"deadLetterTargetArn":"{arn}","maxReceiveCount":"{count}"}}"#)
        };
        let (to_dead, to_jobs) = (policy(&letters, 5), policy(&jobs, 20));
        let short = (Attribute::MessageRetentionPeriod, "86400");
        let small = (Attribute::MaximumMessageSize, "262144");
        let faults = [
            short.clone(),
            small.clone(),
            (Attribute::RedrivePolicy, &to_dead),
        ];
        set(&url, "mail", &faults).await;
        set(&url, "mail-dead", &[short, small]).await;
        let findings = diagnose(&url, "").await;
        for (check, name, part, status) in [
            ("retention", &jobs, "after 1d", FindingStatus::Warning),
            ("retention", &letters, "after 1d", FindingStatus::Warning),
            (
                "message size",
                &jobs,
                "262144 bytes",
                FindingStatus::Warning,
            ),
            (
                "message size",
                &letters,
                "262144 bytes",
                FindingStatus::Warning,
            ),
            (
                "redrive policy",
                &jobs,
                "after 5 receives",
                FindingStatus::Problem,
            ),
        ] {
            let finding = about(&findings, check, &format!("`{name}`"));
            assert!(
                finding.status == status && finding.found.contains(part),
                "{finding:?}"
            );
            apply_fix(&url, finding).await;
        }
        are_good(&diagnose(&url, "").await);

        // A policy matters if it applies before the last attempt, or to dead letters.
        set(&url, "mail", &[(Attribute::RedrivePolicy, &to_dead)]).await;
        are_good(&diagnose(&url, "retry.max_attempts = 4").await);
        set(&url, "mail", &[(Attribute::RedrivePolicy, "")]).await;
        set(&url, "mail-dead", &[(Attribute::RedrivePolicy, &to_jobs)]).await;
        let findings = diagnose(&url, "").await;
        apply_fix(
            &url,
            about(&findings, "redrive policy", "each listing is a receive"),
        )
        .await;
        are_good(&diagnose(&url, "").await);
    }
}

on_services!(delays_and_narrow_deduplication_of_fifo_queues_are_found);
async fn delays_and_narrow_deduplication_of_fifo_queues_are_found(service: Service) {
    let url = service.url(Kind::Fifo);
    fill(&url, "mail").await;
    let fast = [
        (Attribute::DeduplicationScope, "messageGroup"),
        (Attribute::FifoThroughputLimit, "perMessageGroupId"),
    ];
    set(&url, "mail", &fast).await;
    set(&url, "mail", &[(Attribute::DelaySeconds, "7")]).await;
    // Dead letters have no unique keys.
    set(&url, "mail-dead", &fast).await;
    let findings = diagnose(&url, "").await;
    apply_fix(
        &url,
        about(&findings, "fifo", "only within a message group"),
    )
    .await;
    apply_fix(&url, about(&findings, "fifo", "delays every job by 7s")).await;
    are_good(&diagnose(&url, "").await);
}

on_services!(missing_queues_are_created_by_the_commands);
async fn missing_queues_are_created_by_the_commands(service: Service) {
    for kind in KINDS {
        let url = service.url(kind);
        let later = diagnose(&url, "").await;
        are_good(&later);
        about(&later, "queues", "created when first used");
        let url = strict(&url);
        let default = format!("`{}` is missing", on_sqs(&url, "default"));
        about(&diagnose(&url, "").await, "queues", &default);
        assert!(
            all_queues(&url).await.is_empty(),
            "the diagnosis creates nothing"
        );

        let findings = diagnose(&url, SERVED).await;
        let missing = |name| format!("`{}` is missing", on_sqs(&url, name));
        apply_fix(&url, about(&findings, "queues", &missing("mail"))).await;
        are_good(&diagnose(&url, "dead_letter.mode = \"discard\"").await);
        let findings = diagnose(&url, "").await;
        apply_fix(&url, about(&findings, "queues", &missing("mail-dead"))).await;
        are_good(&diagnose(&url, SERVED).await);
        fill(&url, "mail").await;
    }
}

#[tokio::test]
async fn queues_of_the_other_kind_are_found() {
    let standard = MINISTACK.url(Kind::Standard);
    let fifo = standard.replace("fifo=false", "fifo=true");
    fill(&standard, "mail").await;
    fill(&fifo, "post").await;
    about(
        &diagnose(&standard, "").await,
        "fifo",
        "so FIFO queues are not used: `",
    );
    about(
        &diagnose(&fifo, "").await,
        "fifo",
        "so standard queues are not used: `",
    );
}

#[tokio::test]
async fn refused_actions_are_named() {
    const DENIED: &str = r#"{"__type":"com.amazon.coral.service#AccessDeniedException",
        "message":"User: arn:aws:iam::1:user/jobs is not authorized"}"#;
    let url = MINISTACK.url(Kind::Standard);
    fill(&url, "mail").await;
    let proxy = Proxy::before(&url).await;
    for (call, action, status) in [
        ("ListQueues", "sqs:ListQueues", FindingStatus::Warning),
        (
            "GetQueueAttributes",
            "sqs:GetQueueAttributes",
            FindingStatus::Warning,
        ),
        ("GetQueueUrl", "sqs:GetQueueUrl", FindingStatus::Problem),
        (
            "SendMessageBatch",
            "sqs:SendMessage",
            FindingStatus::Problem,
        ),
        (
            "DeleteMessageBatch",
            "sqs:DeleteMessage",
            FindingStatus::Problem,
        ),
        (
            "ChangeMessageVisibilityBatch",
            "sqs:ChangeMessageVisibility",
            FindingStatus::Problem,
        ),
    ] {
        proxy.answer(Instead {
            action: call,
            status: "403 Forbidden",
            body: DENIED.into(),
            times: 100,
        });
        let findings = diagnose(&proxy.through(&url), SERVED).await;
        let refused = format!("refused: `{action}` (AccessDenied");
        let permissions = about(&findings, "permissions", &refused);
        assert_eq!(permissions.status, status, "{permissions:?}");
        let fix = permissions.fix.as_deref().unwrap();
        let resource = if call == "ListQueues" {
            "*`"
        } else {
            "arn:aws:sqs:us-east-1:"
        };
        let start = format!("allow `{action}` on `{resource}");
        assert!(fix.starts_with(&start), "{fix}");
    }
}

/// Returns the fix of the only finding.
async fn only_fix(url: &str, text: &str) -> String {
    let findings = diagnose(url, text).await;
    assert_eq!(findings.len(), 1, "{findings:#?}");
    assert_eq!(findings[0].status, FindingStatus::Problem);
    findings[0].fix.clone().unwrap()
}

#[tokio::test]
async fn causes_of_failed_connections_are_distinguished() {
    if ran_isolated("diagnose::causes_of_failed_connections_are_distinguished") {
        return;
    }
    let with_keys = |endpoint: &str| {
        format!(
            "sqs://us-east-1/shop-?endpoint={endpoint}&access_key_id=key\
             &secret_access_key=hunter2&session_token=hunter2-session"
        )
    };
    assert_eq!(only_fix(&with_keys("%20"), "").await, "correct the setting");

    // The port is open, but nothing responds.
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", silent.local_addr().unwrap());
    let fix = only_fix(&with_keys(&endpoint), "[sqs]\nresponse_timeout = \"200ms\"").await;
    assert!(fix.contains(&format!("`curl -sS {endpoint}`")), "{fix}");

    let refusal = "no match.\\n\\nThe Canonical String for this request should have been hunter2";
    let body = format!(r#"{{"__type":"x#SignatureDoesNotMatch","message":"{refusal}"}}"#);
    let (endpoint, _requests) = answering("403 Forbidden", body).await;
    let fix = only_fix(&with_keys(&endpoint), "").await;
    assert!(fix.starts_with("correct the secret"), "{fix}");

    let body = "<ErrorResponse><Error><Code>AccessDenied</Code></Error></ErrorResponse>";
    let (sts, _requests) = answering("403 Forbidden", body.into()).await;
    let role = "arn%3Aaws%3Aiam%3A%3A1%3Arole%2Fjobs&external_id=hunter2-external";
    let url = format!(
        "{}&sts_endpoint={sts}&role_arn={role}",
        with_keys(&endpoint)
    );
    let fix = only_fix(&url, "").await;
    let start = "allow the credentials to assume `arn:aws:iam::1:role/jobs`";
    assert!(fix.starts_with(start), "{fix}");
}

#[tokio::test]
async fn a_wrong_clock_is_found() {
    let response = "200 OK\r\ndate: Sun, 06 Nov 1994 08:49:37 GMT";
    let (endpoint, _requests) = answering(response, r#"{"QueueUrls":[]}"#.into()).await;
    let url = format!("sqs://r/?endpoint={endpoint}&access_key_id=k&secret_access_key=hunter2");
    let findings = diagnose(&url, "").await;
    let offset = about(&findings, "clock offset", " behind this machine's");
    assert_eq!(offset.status, FindingStatus::Warning);
}

/// Runs in a process of its own, since the environment is shared by all tests.
#[tokio::test(flavor = "multi_thread")]
async fn missing_credentials_and_regions_are_found() {
    const CHILD: &str = "GOQUEUE_TEST_SQS_CHILD";
    if let Ok(url) = std::env::var(CHILD) {
        println!("fix: {}", only_fix(&url, "").await);
        return;
    }
    let (endpoint, _requests) = answering("200 OK", r#"{"QueueUrls":[]}"#.into()).await;
    for (region, fix) in [
        (
            "us-east-1",
            "fix: set `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`",
        ),
        ("", "fix: add the region to the URL, `sqs://REGION/PREFIX`"),
    ] {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command
            .args([
                "--exact",
                "--nocapture",
                "diagnose::missing_credentials_and_regions_are_found",
            ])
            .env_clear()
            .env(CHILD, format!("sqs://{region}/?endpoint={endpoint}"))
            .env("AWS_EC2_METADATA_DISABLED", "true");
        let output = tokio::task::block_in_place(|| command.output().unwrap());
        let output = String::from_utf8_lossy(&output.stdout);
        assert!(output.contains(fix), "{output}");
    }
}
