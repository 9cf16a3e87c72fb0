//! Fuzz tests: any URL is parsed or an error, and errors contain no secrets.

use goqueue_core::driver::DriverUrl;
use proptest::prelude::*;

use crate::config::connect_options;

const SECRET: &str = "hunter2";

/// Set `PROPTEST_CASES` for more cases.
fn config() -> ProptestConfig {
    let default = ProptestConfig {
        failure_persistence: None,
        ..ProptestConfig::default()
    };

    match std::env::var_os("PROPTEST_CASES") {
        Some(_) => default,
        None => ProptestConfig {
            cases: 1_000,
            rng_seed: proptest::test_runner::RngSeed::Fixed(1),
            ..default
        },
    }
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn any_text_is_an_address_or_an_error(rest in ".{0,40}") {
        let url = DriverUrl::new(format!("mysql://{rest}"));
        let _ = connect_options(&url).map_err(|error| error.to_string());
    }

    #[test]
    fn what_nearly_is_an_address_shows_no_password(
        user in "[a-z%]{0,3}",
        rest in "[a-z0-9@/:?#=&%,.\\[\\]-]{0,30}",
        option in "(|\\?(ssl-mode|ssl-ca|socket|password)=[a-z]{0,4})",
    ) {
        let url = DriverUrl::new(format!("mysql://{user}:{SECRET}@{rest}{option}"));
        if let Err(error) = connect_options(&url) {
            let shown = format!("{error} {error:?}");
            prop_assert!(!shown.contains(SECRET), "{}", shown);
        }
    }
}
