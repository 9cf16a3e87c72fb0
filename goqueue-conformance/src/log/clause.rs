//! The clauses of the contract that log backends have to keep.

use std::fmt;

macro_rules! clauses {
    ($($(#[$doc:meta])* $name:ident $title:literal,)+) => {
        /// A clause of the log's contract. The clauses `L1` to `L8` cover mistakes that lose or
        /// delay messages in simple designs.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
        pub enum LogClause {
            $($(#[$doc])* $name,)+
        }

        impl LogClause {
            /// All clauses, in order.
            pub const ALL: &[Self] = &[$(Self::$name,)+];

            /// Returns the title in the contract.
            #[must_use]
            pub fn title(self) -> &'static str {
                match self {
                    $(Self::$name => $title,)+
                }
            }
        }
    };
}

clauses! {
    /// At least once.
    S1 "at least once",
    /// Idempotent publishing.
    S2 "idempotent publishing",
    /// Order within a partition.
    S3 "order and partitions",
    /// Settling deliveries.
    S4 "settling deliveries",
    /// Dead letters.
    S5 "dead letters",
    /// Consumer groups.
    S6 "consumer groups",
    /// Watermark and collection.
    S7 "watermark and collection",
    /// Fair share.
    S8 "fair share",
    /// Shutdown.
    S9 "shutdown",
    /// Administration.
    S10 "administration",
    /// Offsets become visible in order.
    L1 "offsets become visible in order",
    /// No starvation above the watermark.
    L2 "no starvation above the watermark",
    /// Dead letters do not affect other groups.
    L3 "dead letters do not affect other groups",
    /// Fencing.
    L4 "late settlements have no effect",
    /// Buffering.
    L5 "buffered messages do not time out",
    /// Round trips.
    L6 "round trips do not grow with the batch",
    /// New and abandoned groups.
    L7 "new and abandoned groups",
    /// Discovery at scale.
    L8 "discovery does not scan messages",
}

impl fmt::Display for LogClause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?} ({})", self.title())
    }
}
