//! AWS profiles that need more than a file with keys.

use std::{fs, path::Path};

use axum::{Router, extract::Request};
use goqueue::JobId;
use serde_json::json;
use tokio::{net::TcpListener, sync::mpsc};

use crate::{
    places::timeouts,
    program::{goqueue, run},
};

const PROFILES: &str = "
[profile process]
credential_process = cat keys.json
[profile sso]
sso_session = work
sso_account_id = 123456789012
sso_role_name = jobs
[sso-session work]
sso_region = eu-west-1
sso_start_url = ENDPOINT
";

/// Where `aws sso login` stores the token: under the SHA-1 of the session's name.
const TOKEN: &str = ".aws/sso/cache/e274eeff768c6396088ec6eb091f4bf4d47ab1e0.json";

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn requests_are_signed_with_the_keys_of_a_process_or_of_sso() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let (sender, mut signatures) = mpsc::unbounded_channel();
    // One reply serves as the SSO portal's, and as an empty list of queues.
    let service = Router::new().fallback(async move |request: Request| {
        if let Some(signature) = request.headers().get("authorization") {
            sender.send(signature.to_str().unwrap().to_owned()).unwrap();
        }
        axum::body::to_bytes(request.into_body(), usize::MAX)
            .await
            .unwrap();
        let keys =
            json!({ "accessKeyId": "sso", "secretAccessKey": "x", "expiration": 1_u64 << 42 });
        json!({ "roleCredentials": keys }).to_string()
    });
    tokio::spawn(axum::serve(listener, service).into_future());

    let home = Path::new(env!("CARGO_TARGET_TMPDIR")).join(JobId::new().to_string());
    fs::create_dir_all(home.join(".aws/sso/cache")).unwrap();
    let write = |name: &str, text: &str| fs::write(home.join(name), text).unwrap();
    write("goqueue.toml", &timeouts("60s"));
    write(".aws/config", &PROFILES.replace("ENDPOINT", &endpoint));
    write(
        "keys.json",
        r#"{"Version":1,"AccessKeyId":"process","SecretAccessKey":"x"}"#,
    );
    let queues = |profile: &str| {
        run(goqueue()
            .env_clear()
            .env("PATH", "/usr/bin:/bin")
            .env("HOME", &home)
            .env("AWS_EC2_METADATA_DISABLED", "true")
            .env("AWS_ENDPOINT_URL", &endpoint)
            .env(
                "GOQUEUE_DRIVER",
                format!("sqs://eu-west-1/?profile={profile}&endpoint={endpoint}&fifo=0"),
            )
            .current_dir(&home)
            .arg("queues"))
    };
    let error = queues("sso").refused(1);
    assert!(error.contains("run `aws sso login`"), "{error}");
    write(
        TOKEN,
        r#"{"accessToken":"t","expiresAt":"2100-01-01T00:00:00Z"}"#,
    );
    for profile in ["process", "sso"] {
        queues(profile).out();
        let last = std::iter::from_fn(|| signatures.try_recv().ok())
            .last()
            .unwrap();
        assert!(last.contains(&format!("Credential={profile}/")), "{last}");
    }
    fs::remove_dir_all(home).unwrap();
}
