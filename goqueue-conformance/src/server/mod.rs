//! Private servers and proxies with faults, for tests that stop, fill or disconnect a server that
//! other tests share.

#[cfg(feature = "certificates")]
mod certificates;
mod port;
mod private;
mod proxy;

#[cfg(feature = "certificates")]
pub use certificates::Certificates;
pub use port::free_port;
pub use private::PrivateServer;
pub use proxy::Proxy;
