//! Runs the conformance suite on the driver of the guide "Writing a driver".

use std::sync::Arc;

use goqueue_conformance::InProcess;
use list_driver::ListDriver;

#[path = "../../list_driver.rs"]
mod list_driver;

goqueue_conformance::suite!(InProcess::new("list", || Arc::new(ListDriver::default())));
