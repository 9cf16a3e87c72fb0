//! Passwords, hidden secrets, and searches that are not complete.

use base64::{Engine, prelude::BASE64_STANDARD};

use super::*;

#[tokio::test(start_paused = true)]
async fn an_empty_password_lets_no_one_in() {
    let browser = Browser::new(Access::password(""));
    // `ann:`
    let login = || Request::get("/").header(header::AUTHORIZATION, "Basic YW5uOg==");
    let page = browser.send(login(), "").await;
    assert_eq!(page.response.status(), StatusCode::FORBIDDEN);
    assert!(page.text.contains("password is empty"), "{}", page.text);
    let (request, ()) = login().body(()).unwrap().into_parts();
    assert!(!goqueue_web::has_password(&request, ""));
}

#[tokio::test(start_paused = true)]
async fn the_token_of_the_process_becomes_a_cookie_and_nothing_else_gets_in() {
    let token = goqueue_web::local::SECRET.text();
    for (access, may_change) in [(Access::local(), true), (Access::read_only(), false)] {
        let browser = Browser::new(access);
        let request = |method: &str, link: &str, cookie: &str| {
            let request = Request::builder()
                .method(method)
                .uri(format!("/jobs{link}"));
            let request = request.header(header::HOST, "localhost:8080");
            browser.send(
                request.header(header::COOKIE, cookie),
                "action=pause&queue=mail",
            )
        };

        for (link, cookie) in [
            ("", ""),
            ("?token=", ""),
            ("?token=1", "goqueue_token_8080=1"),
        ] {
            for method in ["GET", "POST"] {
                assert_eq!(request(method, link, cookie).await.response.status(), 401);
            }
        }

        let first = request("GET", &format!("?view=failures&token={token}"), "").await;
        let headers = first.response.headers();
        assert_eq!(headers[header::LOCATION], "?view=failures");
        let cookie = format!("goqueue_token_8080={token}");
        assert_eq!(
            headers[header::SET_COOKIE],
            format!("{cookie}; HttpOnly; SameSite=Lax")
        );

        let cookies = format!("session=1; goqueue_token_3000=other; {cookie}");
        assert_eq!(request("GET", "", &cookies).await.response.status(), 200);
        let changed = request("POST", "", &cookies).await.response.status();
        assert_eq!(changed, if may_change { 303 } else { 403 });
    }
}

#[tokio::test(start_paused = true)]
async fn guessing_is_throttled_and_locks_out_only_a_short_password() {
    for (password, while_guessing) in [("sesame", 429), ("a-password-of-some-length", 200)] {
        let browser = Browser::new(Access::password(password));
        let status = async |password: &str| {
            let login = BASE64_STANDARD.encode(format!(":{password}"));
            let request = Request::get("/?file=style");
            let request = request.header(header::AUTHORIZATION, format!("Basic {login}"));
            browser.send(request, "").await.response.status()
        };

        for guess in 0..100 {
            assert_eq!(status("wrong").await, if guess < 30 { 401 } else { 429 });
        }
        assert_eq!(status(password).await, while_guessing);

        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(status(password).await, 200);
        assert_eq!([status("wrong").await, status("wrong").await], [401, 429]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_placeholder_as_password_lets_no_one_in() {
    let browser = Browser::new(Access::password("null"));
    // `:null`
    let login = Request::get("/").header(header::AUTHORIZATION, "Basic Om51bGw=");
    let page = browser.send(login, "").await;
    assert_eq!(page.response.status(), StatusCode::FORBIDDEN);
}

/// Returns a dashboard whose retries are due after this many delayed jobs.
async fn with_retries_behind(delayed: usize, retries: usize) -> Browser {
    let browser = Browser::open();
    let job = || browser.queue.enqueue_raw("a", "1").queue("mail");
    for _ in 0..delayed {
        job().delay(Duration::from_secs(60)).await.unwrap();
    }
    for _ in 0..retries {
        job().await.unwrap();
        let retry = Verdict::Retry {
            delay: Duration::from_secs(600),
            error: "refused".into(),
        };
        browser.settle("mail", retry).await;
    }
    browser
}

#[tokio::test(start_paused = true)]
async fn retries_behind_delayed_jobs_are_found() {
    let causes = with_retries_behind(100, 250)
        .await
        .json("?view=failures")
        .await;
    assert_eq!(causes["causes"][0]["retrying"], 250, "{causes}");
    assert_eq!(causes["partly_checked"], json!([]));
}

#[tokio::test(start_paused = true)]
async fn a_partial_search_for_retries_says_so() {
    let page = with_retries_behind(2_000, 1)
        .await
        .see("?view=failures")
        .await;
    assert!(
        page.contains("More jobs may wait for a retry in mail"),
        "{page}"
    );
    assert!(!page.contains("no job"), "{page}");
}

/// Returns the dead letter with this payload and error, as it is shown.
async fn shown(payload: Value, error: &str) -> Value {
    let browser = Browser::open();
    let id = browser.fail("mail", "a", payload, error).await;
    browser.json(&format!("?queue=mail&job={id}")).await
}

/// Returns a text as a string, as JSON if it is that, and as JSON inside a string.
fn forms(text: &str) -> Value {
    let parsed: Value = serde_json::from_str(text).unwrap_or_default();
    json!({ "text": text, "parsed": parsed, "nested": json!({ "body": text }).to_string() })
}

#[tokio::test(start_paused = true)]
async fn secrets_are_hidden_in_every_form() {
    let mut leaks = Vec::new();
    for text in [
        "https://api.example/v1?api_key=hunter2&page=1",
        "https://api.example/v1?page=1&key=hunter2",
        "https://api.example/v1?X-Amz-Signature=hunter2",
        "https://api.example/v1?user[password]=hunter2",
        "https://hunter2@git.example/a.git",
        "https://ann:a/hunter2@api.example/",
        "postgres://ann:1/a@hunter2@db/shop",
        "postgres://db/shop?user=a@b&password=hunter2",
        "Server=db;Pwd=hunter2;",
        r#"Login { token: Some("hunter2"), n: 1 }"#,
        "Login {\n  token: Some(\n    \"a) hunter2\",\n  ),\n}",
        r#"credentials: Basic { user: "a", value: "hunter2" }"#,
        r#"{"password":"a\" hunter2"}"#,
        r#"{"max_tokens":["a","hunter2"]}"#,
        r#"{'accessToken' => 'a hunter2'}"#,
        r#"["Authorization","Bearer hunter2"]"#,
        r#"[["X-Api-Key", "hunter2"]]"#,
        r#"[("cookie", "a=1; b=hunter2")]"#,
        r#"[{"name":"DB_PASSWORD","value":"hunter2"}]"#,
        r#"["dump","--password","hunter2"]"#,
        "dump --password hunter2",
        "sent Bearer hunter2",
        "Cookie: a=1; b=hunter2",
        "<password>hunter2</password>",
        "password=\"cut off hunter2",
    ] {
        let shown = shown(forms(text), text).await;
        assert!(shown["payload"].is_object(), "{shown}");
        if shown.to_string().contains("hunter2") {
            leaks.push(format!("{} {}", shown["error"], shown["payload"]));
        }
    }
    assert!(leaks.is_empty(), "{}", leaks.join("\n"));
}

#[tokio::test(start_paused = true)]
async fn what_is_no_secret_is_unchanged() {
    for text in [
        "https://cdn.example/a/logo@2x.png",
        "https://cdn.example:8443/@ann?to=ann@example.org",
        "s3://bucket/logo@2x.png",
        "expected `postgres://[user[:password]@]host`",
        r#"{"max_tokens":100,"promptTokens":7,"token_count":3,"session_timeout":1.5}"#,
        r#"{"secretary":"Ann","tokenizer":"bpe","author":"Bo","passenger":"Cy","key":"a.png"}"#,
        r#"["name","password","email"]"#,
        "Request { max_tokens: Some(100) } max_tokens=5",
        "session::Error: missing bearer token",
        "auth: connection refused",
    ] {
        let shown = shown(forms(text), text).await;
        assert_eq!(
            (&shown["payload"], &shown["error"]),
            (&forms(text), &json!(text))
        );
    }
}
