//! The tests that drive the dashboard and the HTTP API with other programs.

mod browser;
mod buttons;
#[path = "../../../capture.rs"]
mod capture;
mod incidents;
mod job_page;
mod managing;
#[path = "../../../../goqueue-web/tests/web/orders.rs"]
mod orders;
#[path = "../../../../goqueue-web/tests/web/outages.rs"]
mod outages;
mod problems;
#[path = "../../../../goqueue-web/tests/web/render.rs"]
mod render;
mod schemathesis;
#[path = "../../../../goqueue-web/tests/web/shop.rs"]
mod shop;
