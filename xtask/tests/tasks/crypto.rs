//! Checks that goqueue adds exactly one crypto library to a program. With two, rustls panics in the
//! program's own set-up. Builds nothing.

use std::process::Command;

use crate::files::root;

#[test]
fn the_drivers_have_only_the_chosen_crypto_library() {
    for (selection, flags, expected) in [
        ("goqueue --all-features", "", [true, false]),
        (
            "goqueue --all-features",
            "--cfg goqueue_ring",
            [false, true],
        ),
        ("goqueue-redis --no-default-features", "", [true, false]),
    ] {
        let tree = Command::new(env!("CARGO"))
            .args("tree --locked --edges normal,build --prefix none --package".split(' '))
            .args(selection.split(' '))
            .env("RUSTFLAGS", flags)
            .env_remove("CARGO_ENCODED_RUSTFLAGS")
            .env_remove("CARGO_RESOLVER_FEATURE_UNIFICATION")
            .current_dir(root())
            .output()
            .unwrap();
        assert!(tree.status.success(), "{tree:?}");
        let tree = String::from_utf8_lossy(&tree.stdout);
        assert_eq!(
            ["\naws-lc", "\nring "].map(|name| tree.contains(name)),
            expected,
            "{selection} {flags}"
        );
    }
}
