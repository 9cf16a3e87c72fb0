//! What `goqueue-serve` needs for handlers that run in another process. Not a stable interface.
//!
//! `run.rs` and `family.rs` serve the run that sends a job, `ticket.rs` the callbacks of a job that
//! was accepted, and `places.rs` the bound on such jobs. `worker.rs` leaves queues alone whose
//! endpoints are away, and `results.rs` ends jobs whose result has come.
//!
//! An *endpoint* is the HTTP service to which a job is forwarded. If it *accepts* the job with
//! status 202, it sends heartbeats and the result later, as *callbacks*. An endpoint is *away*
//! while it takes no jobs.

// # One long job of an endpoint
//
// Take a forwarded job whose endpoint answers 202. `goqueue-serve/src/forward/` speaks HTTP, and
// the core's `remote/` has the records.
//
// 1. The *gate* has the state of the endpoint in this worker (`gate.rs`). While that is away, the
//    worker leaves its queues alone (`remote/worker.rs`). A run only uses up a rate when it sends a
//    request (`remote/run.rs`).
// 2. With `max_accepted`, the job takes a *place*, which is a record that expires
//    (`remote/places.rs`).
// 3. The URL of the callback has a signed *ticket* with all that a callback needs, so nothing is
//    stored before the reply. After a 202, a step stores the request, and the job waits for a
//    signal (`park.rs`).
// 4. A heartbeat is a record that expires. A job whose wait has timed out goes back to its queue
//    for as long as that exists (`remote/ticket.rs`).
// 5. The result is the signal, which makes the job due. If a limit or a backlog keeps it waiting, a
//    worker runs it *in place*: without a claim, and with a removal for its settlement
//    (`remote/results.rs`, `worker/in_place.rs`).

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
