//! Errors on connect and for missing queues, and the sources of credentials.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::process::{Command, Output};

use crate::support::*;
use goqueue_core::{
    Config, Handler, Job, JobContext, JobResult, Queue, Worker,
    driver::{Driver, PushOutcome},
};
use goqueue_sqs::SqsDriver;
use serde::{Deserialize, Serialize};
use tokio::{
    net::TcpListener,
    time::{Instant, timeout},
};

const CHILD: &str = "GOQUEUE_TEST_SQS_CHILD";
const SECRETS: [&str; 3] = ["hunter2-secret", "hunter2-session", "hunter2-external"];

fn shows_no_secret(text: &str) {
    assert!(
        !SECRETS.iter().any(|secret| text.contains(secret)),
        "{text}"
    );
}

fn with_keys(endpoint: &str) -> String {
    format!(
        "sqs://us-east-1/?endpoint={endpoint}&access_key_id=key&secret_access_key=hunter2-secret\
         &session_token=hunter2-session"
    )
}

#[tokio::test]
async fn a_service_that_does_not_respond_is_a_transient_error() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", silent.local_addr().unwrap());
    let text = "[sqs]\nresponse_timeout = \"200ms\"";
    let config = Config::from_toml(text)
        .unwrap()
        .with_driver(with_keys(&endpoint).as_str());
    let connect = async || timeout(PATIENCE, SqsDriver::connect(&config)).await;
    let timed_out = connect().await.unwrap().unwrap_err();
    // The connection keeps other programs from getting the port.
    let _client = std::net::TcpStream::connect(silent.local_addr().unwrap()).unwrap();
    let _server = silent.accept().await.unwrap();
    drop(silent);
    let unreachable = connect().await.unwrap().unwrap_err();
    for error in [timed_out, unreachable] {
        assert!(error.is_transient(), "{error}");
        shows_no_secret(&format!("{error} {error:?}"));
    }
}

#[tokio::test]
async fn wrong_credentials_and_endpoints_are_permanent_errors() {
    if ran_isolated("connect::wrong_credentials_and_endpoints_are_permanent_errors") {
        return;
    }
    let invalid = r#"{"__type":"x#UnrecognizedClientException","message":"invalid token"}"#;
    for (status, body, part) in [
        ("403 Forbidden", invalid, "invalid token"),
        ("404 Not Found", "<html>hello</html>", "failed to connect"),
    ] {
        let (endpoint, _requests) = answering(status, body.into()).await;
        let config = config(&with_keys(&endpoint), "");
        let error = SqsDriver::connect(&config).await.unwrap_err();
        assert!(
            !error.is_transient() && error.to_string().contains(part),
            "{error}"
        );
        shows_no_secret(&format!("{error} {error:?}"));
    }
}

#[derive(Serialize, Deserialize)]
struct Good;

impl Job for Good {
    const NAME: &'static str = "good";
    const QUEUE: &'static str = "there";
}

impl Handler for Good {
    async fn handle(self, _: JobContext) -> JobResult {
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_queue_is_named_and_others_are_served() {
    let url = MINISTACK.url(Kind::Standard);
    let maker = client(&url).await;
    maker.enqueue(Good).await.unwrap();
    let proxy = Proxy::before(&url).await;
    let driver = connect(
        &proxy
            .through(&url)
            .replace("create_queues=true", "create_queues=false"),
    )
    .await;
    let began = Instant::now();
    let outcomes = driver.push(vec![job("missing", "job")]).await.unwrap();
    let PushOutcome::Refused(error) = &outcomes[0] else {
        panic!("{outcomes:?}")
    };
    let told = format!(
        "queue `{}` does not exist in us-east-1",
        on_sqs(&url, "missing")
    );
    assert!(error.to_string().contains(&told), "{error}");
    assert!(error.to_string().contains("`sqs.create_queues = true`") && !error.is_transient());

    let queue = Queue::new(driver);
    let worker = Worker::builder(&queue)
        .only_registered()
        .register::<Good>()
        .queue("there", 1)
        .queue("missing", 1)
        .build()
        .unwrap();
    let handle = worker.handle();
    tokio::spawn(worker.run());
    for done in 1..=5 {
        until(|| handle.stats().succeeded >= done).await;
        maker.enqueue(Good).await.unwrap();
    }
    let asked = proxy
        .calls()
        .get("GetQueueUrl")
        .copied()
        .unwrap_or_default();
    assert!(
        asked as u64 <= 3 + began.elapsed().as_secs() / 10,
        "{asked} calls: lookups of a missing queue need a pause"
    );
}

#[tokio::test]
async fn a_role_is_assumed_with_the_credentials_found() {
    if ran_isolated("connect::a_role_is_assumed_with_the_credentials_found") {
        return;
    }
    let assumed = "<AssumeRoleResponse xmlns=\"https://sts.amazonaws.com/doc/2011-06-15/\">\
        <AssumeRoleResult><Credentials><AccessKeyId>ROLEKEY</AccessKeyId>\
        <SecretAccessKey>role-secret</SecretAccessKey><SessionToken>role-session</SessionToken>\
        <Expiration>2099-01-01T00:00:00Z</Expiration></Credentials></AssumeRoleResult>\
        </AssumeRoleResponse>";
    let (sts, mut asked_sts) = answering("200 OK", assumed.into()).await;
    let (endpoint, mut asked) = answering("200 OK", r#"{"QueueUrls":[]}"#.into()).await;
    let url = format!(
        "{}&sts_endpoint={sts}&role_arn=arn%3Aaws%3Aiam%3A%3A1%3Arole%2Fjobs\
         &external_id=hunter2-external",
        with_keys(&endpoint)
    );
    let driver = connect(&url).await;
    shows_no_secret(&format!("{driver:?}"));
    let request = asked_sts.recv().await.unwrap();
    assert!(
        request.contains("Action=AssumeRole") && request.contains("hunter2-external"),
        "{request}"
    );
    assert!(request.contains("Credential=key/"), "{request}");
    let request = asked.recv().await.unwrap();
    assert!(
        request.contains("Credential=ROLEKEY/") && request.contains("role-session"),
        "{request}"
    );
}

/// Runs in processes of its own, since the environment is shared by all tests.
#[tokio::test(flavor = "multi_thread")]
async fn credentials_and_region_come_from_the_environment_and_from_profiles() {
    if let Ok(url) = std::env::var(CHILD) {
        match SqsDriver::connect(&config(&url, "")).await {
            Ok(driver) => println!("connected {driver:?}"),
            Err(error) => println!("refused {error}"),
        }
        return;
    }
    let dir = std::env::temp_dir().join(format!("goqueue-sqs-{}", std::process::id()));
    std::fs::create_dir_all(&dir).unwrap();
    let (config, keys) = (dir.join("config"), dir.join("credentials"));
    std::fs::write(&config, "[profile jobs]\nregion = eu-north-1\n").unwrap();
    let text = "[jobs]\naws_access_key_id = PROFILEKEY\naws_secret_access_key = hunter2-secret\n";
    std::fs::write(&keys, text).unwrap();
    let child = |url: String, variables: Vec<(&'static str, &'static str)>| -> Output {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command
            .args([
                "--exact",
                "--nocapture",
                "connect::credentials_and_region_come_from_the_environment_and_from_profiles",
            ])
            .env_clear()
            .env(CHILD, url)
            .env("AWS_EC2_METADATA_DISABLED", "true")
            .env("AWS_CONFIG_FILE", &config)
            .env("AWS_SHARED_CREDENTIALS_FILE", &keys)
            .envs(variables);
        command.output().unwrap()
    };
    let (endpoint, mut asked) = answering("200 OK", r#"{"QueueUrls":[]}"#.into()).await;
    let run = async |url: String, variables| {
        let output = tokio::task::block_in_place(|| child(url, variables));
        String::from_utf8_lossy(&output.stdout).into_owned()
    };
    let environment = vec![
        ("AWS_ACCESS_KEY_ID", "ENVKEY"),
        ("AWS_SECRET_ACCESS_KEY", "hunter2-secret"),
        ("AWS_REGION", "eu-south-1"),
    ];
    for (query, variables, key, region) in [
        ("", environment, "ENVKEY", "eu-south-1"),
        ("&profile=jobs", Vec::new(), "PROFILEKEY", "eu-north-1"),
    ] {
        let url = format!("sqs:///?endpoint={endpoint}{query}");
        let output = run(url, variables).await;
        assert!(
            output.contains("connected") && output.contains(region),
            "{output}"
        );
        shows_no_secret(&output);
        let request = asked.recv().await.unwrap();
        assert!(request.contains(&format!("Credential={key}/")), "{request}");
        assert!(request.contains(&format!("/{region}/sqs/")), "{request}");
    }
    let output = run(format!("sqs:///?endpoint={endpoint}"), Vec::new()).await;
    assert!(output.contains("no region in the SQS URL"), "{output}");
    let output = run(format!("sqs://us-east-1/?endpoint={endpoint}"), Vec::new()).await;
    assert!(
        output.contains("refused driver `sqs` failed to connect"),
        "{output}"
    );
    assert!(output.contains("credential"), "{output}");
    std::fs::remove_dir_all(dir).unwrap();
}

#[tokio::test]
async fn a_prefetch_is_refused_by_name_where_it_would_cost_attempts() {
    let url = MINISTACK.url(Kind::Fifo);
    let worker = Worker::builder(&client(&url).await)
        .only_registered()
        .register::<Good>();
    let error = worker.prefetch(10).build().unwrap_err();
    assert!(error.to_string().contains("worker.prefetch"), "{error}");
}
