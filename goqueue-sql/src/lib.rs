//! The connection pool, the scan start, and the URL and TLS code that the PostgreSQL and MySQL
//! drivers of goqueue share. Programs do not use this crate directly.

mod credentials;
mod key_permits;
mod own_pool;
mod pool;
mod scan_start;
mod snapshot;
pub mod tls;
mod url;

pub use credentials::Credentials;
pub use key_permits::{KeyPermits, KeysHeld, RowKey};
pub use own_pool::config_of_pool;
pub use pool::{Connector, Pool, PoolLimits, Pooled};
pub use scan_start::{Scan, ScanStarts};
pub use snapshot::Snapshot;
pub use url::{DatabaseUrl, UrlOption};
