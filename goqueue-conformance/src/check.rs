//! The assertion of the cases.

/// Fails the case unless the condition holds: `promise!(condition, expected…; happened…)`. Both
/// texts take arguments as [`format!`] does.
macro_rules! promise {
    ($kept:expr, $expected:literal $(, $about:expr)* ; $($happened:tt)+) => {
        if !$kept {
            panic!(
                "expected: {}\nhappened: {}",
                format_args!($expected $(, $about)*),
                format_args!($($happened)+),
            );
        }
    };
}
pub(crate) use promise;

/// Reports that a case has nothing to check on this backend. The test runner counts these lines.
pub(crate) fn not_applicable(reason: &str) {
    println!("\nnot applicable: {reason}");
}
