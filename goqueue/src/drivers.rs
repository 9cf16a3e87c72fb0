//! Registers the drivers that are not compiled in, so that errors can name their Cargo features.
//! The others register themselves.

#[allow(unused_imports, reason = "unused if all drivers are compiled in")]
use goqueue_core::driver::DriverEntry;

#[cfg(not(feature = "memory"))]
inventory::submit! { DriverEntry::disabled(&["memory"], "memory") }

#[cfg(not(feature = "redis"))]
inventory::submit! {
    DriverEntry::disabled(
        &["redis", "rediss", "redis+unix", "redis-cluster", "rediss-cluster", "redis-sentinel", "rediss-sentinel"],
        "redis",
    )
}

#[cfg(not(feature = "mysql"))]
inventory::submit! { DriverEntry::disabled(&["mysql"], "mysql") }

#[cfg(not(feature = "postgres"))]
inventory::submit! { DriverEntry::disabled(&["postgres", "postgresql"], "postgres") }

#[cfg(not(feature = "sqlite"))]
inventory::submit! { DriverEntry::disabled(&["sqlite"], "sqlite") }

#[cfg(not(feature = "sqs"))]
inventory::submit! { DriverEntry::disabled(&["sqs"], "sqs") }
