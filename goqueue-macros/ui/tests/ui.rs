//! Compile errors of an invalid `#[derive(Job)]`. Each message has the expected and the given
//! value, and points at the latter.
//!
//! After changing messages, run `TRYBUILD=overwrite cargo test -p goqueue-macros-ui`.

#[test]
fn wrong_attributes_are_compile_errors_that_point_at_them() {
    trybuild::TestCases::new().compile_fail("tests/ui/*.rs");
}
