//! A server without RESP3.

use goqueue_redis::RedisDriver;

use crate::support::{Server, config, guarded};

#[tokio::test]
async fn the_error_names_the_protocol_and_no_password() {
    let server = Server::with(&["--rename-command", "HELLO", ""]).await;
    for login in ["", ":hunter2@"] {
        let config = config(&format!("redis://{login}127.0.0.1:{}", server.port), "");
        let error = guarded(RedisDriver::connect(&config)).await.unwrap_err();
        let text = error.to_string();
        assert!(text.contains("expected a server with RESP3"), "{text}");
        assert!(!error.is_transient() && !text.contains("hunter2"), "{text}");
    }
}
