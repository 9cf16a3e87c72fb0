//! Runs the conformance suite on the driver of the guide "Writing a driver".

use std::sync::Arc;

use driver::ListDriver;
use goqueue_conformance::InProcess;

#[path = "../../list_driver.rs"]
mod driver;

goqueue_conformance::suite!(
    InProcess::new("list", || Arc::new(ListDriver::default())),
    only_the_driver
);

#[tokio::test]
async fn its_scheme_is_registered() {
    let queue = goqueue::Queue::connect_url("list://").await.unwrap();
    assert_eq!(queue.capabilities().driver, "list");
}
