//! Sends the requests that schemathesis generates from the description to a private server on
//! SQLite.

use std::{env, fs, path::Path};

use axum::Router;
use goqueue_core::{JobId, Queue};
use goqueue_serve::{Api, Tokens, serve};
use goqueue_sqlite as _;
use tokio::{net::TcpListener, process::Command};

const CHECKS: &str = "not_a_server_error,status_code_conformance,content_type_conformance,\
                      response_schema_conformance,unsupported_method";

#[tokio::test]
async fn finds_no_server_error_and_no_reply_that_differs() {
    let program = env::var("GOQUEUE_TEST_SCHEMATHESIS")
        .expect("`cargo xtask test --extended` installs schemathesis and sets the variable");
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("api-{}", JobId::new()));
    fs::create_dir_all(&folder).unwrap();
    let url = format!("sqlite://{}", folder.join("jobs.db").display());
    let api = Api::new(
        &Queue::connect_url(url).await.unwrap(),
        Tokens::new().admin("secret"),
    );
    // No worker runs, so a stream would never end.
    api.close_streams();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let routes = Router::new().fallback_service(api);
    tokio::spawn(serve(listener, routes, std::future::pending()));
    let options = "--seed 1 --max-examples 10 --phases coverage,fuzzing --generation-database none \
                   --suppress-health-check all --warnings off --no-shrink --no-color --request-timeout 120";
    let output = Command::new(program)
        .args([
            "run",
            &format!("http://{address}/v1/openapi.json"),
            "--checks",
            CHECKS,
        ])
        .args(["--header", "Authorization: Bearer secret"])
        .args(options.split_whitespace())
        .env("NO_PROXY", "127.0.0.1")
        .current_dir(&folder)
        .kill_on_drop(true)
        .output();
    let output = output.await.unwrap();
    let report = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    println!("{report}");
    assert!(output.status.success() && report.contains(" passed"));
    fs::remove_dir_all(folder).unwrap();
}
