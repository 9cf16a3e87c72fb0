//! The back office of several shops, its tenants: an example application of goqueue.

pub mod demo;
pub mod http;
pub mod jobs;
pub mod services;
