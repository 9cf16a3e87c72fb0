//! Tests of URLs, settings and named stores.

use goqueue_core::Config;

use super::*;

fn connect(text: &str) -> Result<MemoryDriver, String> {
    let config = Config::from_toml(text).unwrap();
    MemoryDriver::connect(&config).map_err(|error| error.to_string())
}

fn put(driver: &MemoryDriver) {
    driver.store().unwrap().put([job("a")]);
}

fn ready(driver: &MemoryDriver) -> u64 {
    driver.store().unwrap().q().stats().ready
}

#[test]
fn a_name_is_shared_and_no_name_is_private() {
    let one = connect("driver = 'memory://one'").unwrap();
    put(&one);

    for (url, jobs) in [
        ("memory://one", 1),
        ("memory://two", 0),
        ("memory://", 0),
        ("MEMORY://", 0),
    ] {
        let other = connect(&format!("driver = '{url}'")).unwrap();
        assert_eq!(ready(&other), jobs, "{url}");
        put(&other);
        assert_eq!(ready(&other), jobs + 1, "{url}");
    }

    assert_eq!(ready(&one), 2);
}

#[tokio::test]
async fn a_named_store_is_dropped_with_its_last_connection() {
    let first = connect("driver = 'memory://brief'").unwrap();
    let second = connect("driver = 'memory://brief'").unwrap();
    put(&first);

    first.close().await.unwrap();
    drop(first);
    assert_eq!(ready(&second), 1, "closing one leaves the other open");

    drop(second);
    assert_eq!(ready(&connect("driver = 'memory://brief'").unwrap()), 0);
}

#[test]
fn connections_of_one_name_must_agree() {
    let small = "driver = 'memory://strict'\n[memory]\ncapacity = 5";
    let first = connect(small).unwrap();
    assert!(connect(small).is_ok());

    assert_eq!(
        connect("driver = 'memory://strict'").unwrap_err(),
        "config key `memory.capacity`: expected 5, with which `memory://strict` is already open, \
         got 1000000"
    );
    assert_eq!(
        connect(&format!("{small}\n[dead_letter]\nretention = '1h'")).unwrap_err(),
        "config key `dead_letter.retention`: expected 1209600s, with which `memory://strict` is \
         already open, got 3600s"
    );

    drop(first);
    assert!(connect("driver = 'memory://strict'").is_ok());
}

#[test]
fn anything_else_in_the_url_is_refused() {
    for url in [
        "memory://a/b",
        "memory:///",
        "memory://a?capacity=1",
        "memory://localhost:80",
        "memory://ä",
        "redis://a",
    ] {
        let error = connect(&format!("driver = '{url}'")).unwrap_err();
        let shown = url.replace("capacity=1", "***");
        let start = format!("config key `driver`: got `{shown}`, expected `memory://` or ");
        assert!(error.starts_with(&start), "{error}");
    }

    let error = connect("driver = 'memory://user:hunter2@a'").unwrap_err();
    assert!(!error.contains("hunter2"), "{error}");
}

#[test]
fn the_table_is_checked() {
    assert_eq!(
        connect("[memory]\ncapacity = 0").unwrap_err(),
        "config key `memory.capacity`: expected 1 to 2147483648, got 0"
    );

    let error = connect("[memory]\ncapcity = 5").unwrap_err();
    assert!(
        error.contains("capcity") && error.contains("capacity"),
        "{error}"
    );
    assert!(
        connect("[memory]\ncapacity = 'many'")
            .unwrap_err()
            .contains("memory.capacity")
    );

    let five = connect("[memory]\ncapacity = 5").unwrap();
    assert_eq!(five.store().unwrap().settings.capacity, 5);
}

#[tokio::test]
async fn the_facade_connects_through_the_entry_function() {
    let driver = crate::connect(Config::default()).await.unwrap();
    assert_eq!(driver.capabilities().driver, "memory");
    driver.ping().await.unwrap();

    let config = Config::default().with_driver("memory://a/b");
    assert!(crate::connect(config).await.is_err());
}
