//! The process-wide crypto provider.

use std::{env, process::Command};

use rustls::crypto::CryptoProvider;

use crate::support::{connect, shared_url};

#[tokio::test]
async fn without_tls_none_is_installed() {
    // Other tests of this process may install one.
    const CHILD: &str = "GOQUEUE_TEST_OWN_PROCESS";
    if env::var_os(CHILD).is_some() {
        connect(&shared_url()).await;
        return assert!(CryptoProvider::get_default().is_none());
    }
    let child = Command::new(env::current_exe().unwrap())
        .args(["--exact", "provider::without_tls_none_is_installed"])
        .env(CHILD, "1")
        .output()
        .unwrap();
    assert!(
        String::from_utf8_lossy(&child.stdout).contains("1 passed"),
        "{child:?}"
    );
}
