//! Tokens, other sites, and unknown routes.

use std::time::Duration;

use axum::Router;
use goqueue_serve::{Api, Tokens};
use http::Request;
use serde_json::Value;
use tower::ServiceExt;

use super::client::{Client, JOBS, NO_ID, text};

const ENQUEUES: [&str; 5] = [
    "POST /v1/queues/{queue}/jobs",
    "POST /v1/signals/{key}",
    "POST /v1/messages/{key}",
    "POST /v1/batches",
    "POST /v1/workflows",
];

const COUNTS: [&str; 3] = [
    "/v1/queues",
    "/v1/queues/{queue}",
    "/v1/queues/{queue}/scale",
];

/// Returns a request for each described operation, with the right that it has to need.
async fn operations(client: &Client) -> Vec<(String, &'static str)> {
    let mut all = Vec::new();
    for (path, methods) in client.description().await["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            let line = format!("{} {path}", method.to_uppercase());
            let right = match method.as_str() {
                "get" if COUNTS.contains(&path.as_str()) => "metrics",
                "get" => "read",
                _ if ENQUEUES.contains(&line.as_str()) => "enqueue",
                _ => "admin",
            };
            let least = operation["security"].as_array().unwrap().last().unwrap();
            assert_eq!(least["token"][0], right, "{line}");
            all.push((line.replace("{id}", NO_ID).replace(['{', '}'], ""), right));
        }
    }
    assert!(all.len() > 30);
    all
}

#[tokio::test(start_paused = true)]
async fn each_token_has_only_its_right_on_every_route() {
    let tokens = Tokens::new()
        .enqueue("enqueue")
        .metrics("metrics")
        .read("read")
        .admin("admin")
        .admin("null")
        .admin("");
    let mut client = Client::of(|queue| Api::new(queue, tokens));
    client.header("host", "jobs.example.org");
    for (line, right) in operations(&client).await {
        for token in ["enqueue", "metrics", "read", "admin"] {
            client.header("authorization", &format!("bearer {token}"));
            let status = client.send(&line, "").await.status();
            assert_eq!(
                status == 403,
                token != right && token != "admin" && (token, right) != ("read", "metrics"),
                "{token}: {line}"
            );
            assert!(
                ![401, 405, 500].contains(&status.as_u16()),
                "{token}: {line}"
            );
        }
        for wrong in [
            "",
            "Bearer ",
            "Bearer null",
            "Bearer admi",
            "Bearer admin2",
            "Basic admin",
            "admin",
        ] {
            // Lets the throttle recover.
            tokio::time::advance(Duration::from_secs(1)).await;
            client.header("authorization", wrong);
            let reply = client.send(&line, "").await;
            assert_eq!(reply.status(), 401, "{wrong}: {line}");
            assert_eq!(reply.headers()["www-authenticate"], "Bearer");
        }
    }
}

#[tokio::test]
async fn no_token_lets_no_one_in_and_debug_shows_none() {
    let client = Client::of(|queue| Api::new(queue, Tokens::new()));
    client.refused(401, "GET /v1/queues", "", "Bearer").await;
    let api = Api::new(&client.queue, Tokens::new().admin("hunter2"));
    assert!(!format!("{api:?}").contains("hunter2"));
}

#[tokio::test(start_paused = true)]
async fn without_tokens_each_route_needs_the_secret_of_the_process() {
    let mut client = Client::of(Api::local);
    let secret = format!("Bearer {}", goqueue_web::local::SECRET.text());
    for (line, _) in operations(&client).await {
        client.header("authorization", "");
        assert_eq!(client.send(&line, "").await.status(), 401, "{line}");
        client.header("authorization", &secret);
        let status = client.send(&line, "").await.status().as_u16();
        assert!(![401, 403].contains(&status), "{line}");
    }
}

#[tokio::test(start_paused = true)]
async fn guessing_is_throttled_and_a_long_token_still_works() {
    let token = "a-token-of-some-length";
    let mut client = Client::of(|queue| Api::new(queue, Tokens::new().read(token)));
    client.header("authorization", "Bearer wrong");
    for guess in 0..40 {
        let status = client.send("GET /v1/queues", "").await.status();
        assert_eq!(status, if guess < 30 { 401 } else { 429 });
    }

    client.header("authorization", &format!("Bearer {token}"));
    assert_eq!(client.send("GET /v1/queues", "").await.status(), 200);
}

#[tokio::test(start_paused = true)]
async fn other_sites_can_neither_read_nor_change_an_unguarded_api() {
    let job = r#"{"name":"echo"}"#;
    for (name, value) in [
        ("origin", "https://example.org"),
        ("sec-fetch-site", "cross-site"),
    ] {
        let mut client = Client::new();
        client.header(name, value);
        for (line, right) in operations(&client).await {
            let reply = client.send(&line, job).await;
            assert_eq!(
                reply.status() == 403,
                !["read", "metrics"].contains(&right),
                "{name}: {line}"
            );
            // So a browser shows no other site what it has read.
            assert!(!reply.headers().contains_key("access-control-allow-origin"));
        }
    }
    let mut client = Client::new();
    client.header("origin", "http://localhost");
    client.expect(201, JOBS, job).await;
}

#[tokio::test]
async fn unknown_paths_and_methods_are_problems() {
    let client = Client::new();
    for (line, status, allowed) in [
        ("GET /v1/nothing", 404, None),
        ("GET /v1/queues/", 404, None),
        ("DELETE /v1/queues", 405, Some("GET,HEAD")),
        ("POST /v1/openapi.json", 405, Some("GET,HEAD")),
    ] {
        let reply = client.send(line, "").await;
        assert_eq!(reply.status(), status, "{line}");
        assert_eq!(reply.headers()["content-type"], "application/problem+json");
        assert_eq!(
            reply
                .headers()
                .get("allow")
                .map(|all| all.to_str().unwrap()),
            allowed
        );
        let problem: Value = serde_json::from_str(&text(reply).await).unwrap();
        assert_eq!(problem["status"], status);
    }
}

#[tokio::test]
async fn it_works_inside_another_router() {
    let api = Client::new().api;
    let routes = Router::new().route_service("/v1/{*path}", api.clone());
    let routes = routes.nest_service("/of/{queue}", api);
    for path in ["/v1/queues/mail", "/of/other/v1/queues/mail"] {
        let request = Request::get(path)
            .header("host", "localhost")
            .body(String::new());
        let reply = routes.clone().oneshot(request.unwrap()).await.unwrap();
        assert!(
            text(reply).await.starts_with(r#"{"queue":"mail""#),
            "{path}"
        );
    }
}
