//! Random numbers that tell leases, or versions of a record, apart.

/// Returns a positive random number to store with a lease. It has 62 random bits, and no seed that
/// a program sets affects it.
#[must_use]
pub fn random_token() -> i64 {
    // The second half of a UUID starts with the bits `10`, so the result is never zero.
    (crate::system::random_uuid().as_u64_pair().1 >> 1).cast_signed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_differ_although_a_handler_seeds_its_random_numbers() {
        let [first, second] = [1, 1].map(|seed| {
            fastrand::seed(seed);
            random_token()
        });
        assert!(first != second && first > 0 && second > 0);
    }
}
