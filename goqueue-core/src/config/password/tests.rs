//! Passwords from files and callbacks, and which server gets each.

use super::*;

async fn from_file(content: &[u8]) -> Result<Login, PasswordError> {
    let path = std::env::temp_dir().join(format!("goqueue-{}", uuid::Uuid::now_v7()));
    fs::write(&path, content).unwrap();

    let password = Password::file("redis.password_file", &path).unwrap();
    let login = password.get().await;

    fs::remove_file(path).unwrap();
    login
}

#[tokio::test]
async fn a_file_holds_one_line_and_its_errors_show_no_content() {
    for content in [" a'b ", " a'b \n", "\u{feff} a'b \r\n"] {
        let login = from_file(content.as_bytes()).await.unwrap();
        assert_eq!(login.expose(), " a'b ");
    }

    for (content, expected) in [
        (&b"\n"[..], "it is empty"),
        (b"app\nhunter2\n", "expected one line"),
        (b"hunter2\0", "NUL"),
        (b"hunter2\xff", "UTF-8"),
        (&b"hunter2".repeat(10_000), "at most 64 KiB"),
    ] {
        let problem = from_file(content).await.unwrap_err().to_string();
        assert!(problem.contains(expected), "{problem}");
        assert!(problem.contains("`redis.password_file`") && !problem.contains("hunter2"));
    }
}

fn origin(config: &Config, url: &str) -> Option<String> {
    let config = config.clone().with_driver(url);
    let password = config.password("redis", Some(Path::new("/run/secret")));
    password.unwrap().map(|password| password.to_string())
}

#[test]
fn each_server_gets_its_own_password() {
    let toml = "driver = 'redis://:old@a'\n[state]\nurl = 'redis://b'\npassword_file = '/run/b'";
    let config = Config::from_toml(toml).unwrap();

    let table = "the file in `redis.password_file`";
    assert_eq!(origin(&config, "redis://:old@a").unwrap(), table);
    let state = "the file in `state.password_file`";
    assert_eq!(origin(&config, "redis://b").unwrap(), state);
    assert_eq!(origin(&config, "rediss://:own@c"), None);

    let outbox = config.clone().with_driver("postgres://db");
    assert_eq!(origin(&outbox, "redis://:own@c"), None);
    let on_pool = Config::default().with_own_server("redis");
    assert_eq!(origin(&on_pool, "redis://:own@c"), None);

    let config = config.with_password(|| async { Ok("hunter2") });
    assert_eq!(origin(&config, "redis://:old@a").unwrap(), "the callback");
    assert_eq!(origin(&config, "redis://b").unwrap(), state);
    assert_eq!(origin(&config, "redis://c").unwrap(), table);
}

#[test]
fn a_password_without_a_server_is_refused() {
    let early = Config::default().with_password(|| async { Ok("hunter2") });
    let problem = early.with_driver("redis://a").password("redis", None);
    assert!(problem.unwrap_err().to_string().contains("after"));

    let problem = Config::from_toml("state.password_file = '/run/b'").unwrap_err();
    assert!(problem.to_string().contains("`state.url`"), "{problem}");
}

#[tokio::test]
async fn a_callback_that_panics_is_an_error() {
    let config = Config::default().with_driver("redis://a");
    let config = config.with_password::<_, String>(|| async { panic!("no token") });

    let password = config.password("redis", None).unwrap().unwrap();
    let problem = password.get().await.unwrap_err().to_string();
    assert!(problem.ends_with("the callback: it panicked"), "{problem}");
}
