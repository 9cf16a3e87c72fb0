//! What `goqueue-serve` needs for handlers that run in another process. Not a stable interface.
//!
//! `run.rs` and `family.rs` serve the run that sends a job, `ticket.rs` the callbacks of a job that was accepted, and `places.rs`
//! the bound on such jobs. `worker.rs` leaves queues alone whose endpoints are away, and `results.rs` ends jobs whose result has come.
//!
//! An *endpoint* is the HTTP service to which a job is forwarded. If it *accepts* the job with status 202, it sends heartbeats and the result later, as *callbacks*. An endpoint is *away* while it takes no jobs.

mod family;
pub(crate) mod kinds;
mod places;
mod results;
mod run;
mod ticket;
mod worker;

pub use self::{
    family::{Family, Part},
    places::{Place, Places},
    ticket::{Answer, Ticket},
};
pub(crate) use self::{
    ticket::{heartbeat_key, progress_in},
    worker::Endpoints,
};
pub use crate::registry::endpoint::Remote;
