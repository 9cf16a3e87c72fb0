//! The connection pool and the scan start that the PostgreSQL and MySQL drivers of goqueue share.
//! Programs do not use this crate directly.

mod pool;
mod scan_start;

pub use pool::{Connector, Pool, PoolLimits, Pooled};
pub use scan_start::{Scan, ScanStarts};
