//! Checks that every page of the guides is in the table of contents, that its code is compiled, and
//! that its links work.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

fn guides() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("src")
}

/// Returns the path of every page, relative to the guides.
fn pages() -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let mut folders = vec![guides()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).expect("the guides are there") {
            let path = entry.expect("readable").path();
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|ending| ending == "md") {
                let below = path.strip_prefix(guides()).expect("below the guides");
                found.insert(below.display().to_string());
            }
        }
    }
    found.remove("SUMMARY.md");
    found
}

/// Returns the target of each link.
fn links(text: &str) -> impl Iterator<Item = &str> {
    text.split("](")
        .skip(1)
        .filter_map(|rest| rest.split(')').next())
}

#[test]
fn every_page_is_in_the_table_of_contents() {
    let contents = fs::read_to_string(guides().join("SUMMARY.md")).unwrap();
    let own = links(&contents).filter(|link| !link.starts_with("../"));
    let listed: BTreeSet<_> = own.map(str::to_owned).collect();
    assert_eq!(listed, pages());
}

#[test]
fn the_code_of_every_page_is_compiled() {
    let compiled = include_str!("../../lib.rs");
    for page in pages() {
        let included = format!("include_str!(\"src/{page}\")");
        assert!(compiled.contains(&included), "{page} is not in docs/lib.rs");
    }
}

/// Only rustdoc and mdBook hide lines that start with `# `, and the pages are also read as plain
/// Markdown.
#[test]
fn no_code_has_hidden_lines() {
    for page in pages() {
        let text = fs::read_to_string(guides().join(&page)).unwrap();
        for block in text.split("```rust").skip(1) {
            let mut lines = block
                .lines()
                .map(str::trim)
                .take_while(|line| *line != "```");
            assert_eq!(lines.find(|line| line.starts_with("# ")), None, "{page}");
        }
    }
}

/// Checks that the driver in the guide is the one in `list_driver.rs`, which passes the suite.
#[test]
fn the_driver_of_the_guide_is_the_one_that_is_tested() {
    let guide = fs::read_to_string(guides().join("writing-a-driver.md")).unwrap();
    let (_, block) = guide.split_once("```rs\n").unwrap();
    let (block, _) = block.split_once("\n```\n").unwrap();
    let shown: Vec<_> = block.lines().collect();
    let tested: Vec<_> = include_str!("../../list_driver.rs").lines().collect();
    assert_eq!(shown, tested);
}

/// The blocks are marked `rs`, so that rustdoc leaves them to `cargo xtask recipes`.
#[test]
fn the_recipes_of_the_guide_are_those_that_are_tested() {
    let shown = |page: &str| -> BTreeSet<_> {
        let guide = fs::read_to_string(guides().join(page)).unwrap();
        let blocks = guide.split("```rs\n").skip(1);
        let block = |rest: &str| rest.split_once("```").unwrap().0.to_owned();
        blocks.map(block).collect()
    };
    let tested = |folders: &[(&str, &str)]| -> BTreeSet<_> {
        let files = folders.iter().flat_map(|(folder, start)| {
            let files = fs::read_dir(guides().join("../../rigs/recipes").join(folder));
            let files = files.unwrap().flatten();
            files.filter(move |file| file.file_name().to_string_lossy().starts_with(start))
        });
        files
            .map(|file| fs::read_to_string(file.path()).unwrap())
            .collect()
    };
    assert_eq!(shown("sql-clients.md"), tested(&[("src", "with_")]));
    assert_eq!(
        shown("existing-applications.md"),
        tested(&[
            ("src/application", "with_"),
            ("shop-jobs/src", "lib"),
            ("shop-handlers/src", "lib")
        ])
    );
}

#[test]
fn links_within_the_repository_lead_somewhere() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let documents = pages().into_iter().map(|page| guides().join(page));
    let others = [
        "README.md",
        "RELEASING.md",
        "SECURITY.md",
        "examples/README.md",
    ];
    for document in documents.chain(others.map(|path| root.join(path))) {
        let text = fs::read_to_string(&document).unwrap();
        let folder = document.parent().unwrap();
        for link in links(&text).filter(|link| !link.contains("://")) {
            let file = link.split('#').next().unwrap();
            assert!(folder.join(file).exists(), "{}: {link}", document.display());
        }
        for word in text.split('`').filter(|word| word.starts_with("examples/")) {
            let file = root.join(word);
            assert!(file.exists(), "{}: {word}", document.display());
        }
    }
}

/// With another version of `metrics`, for example, a recorder receives nothing, without an error.
#[test]
fn the_guides_name_the_versions_that_goqueue_is_tested_with() {
    let manifest = include_str!("../../../Cargo.toml");
    let (_, dependencies) = manifest.split_once("[workspace.dependencies]\n").unwrap();
    let (dependencies, _) = dependencies.split_once("\n[").unwrap();
    let used: BTreeMap<_, _> = dependencies.lines().filter_map(dependency).collect();
    let mut named = BTreeSet::new();
    for page in pages() {
        let text = fs::read_to_string(guides().join(&page)).unwrap();
        for (name, version) in text.split(['\n', '`']).filter_map(dependency) {
            if let Some(used) = used.get(name) {
                assert!(
                    used.starts_with(version),
                    "{page}: {name} {version}, not {used}"
                );
                named.insert(name.to_owned());
            }
        }
    }
    assert!(named.contains("metrics-exporter-prometheus"), "{named:?}");
}

/// Parses name and version from `name = "1.2"` or `name = { version = "1.2", … }`.
fn dependency(line: &str) -> Option<(&str, &str)> {
    let (name, rest) = line.split_once(" = ")?;
    let rest = rest.strip_prefix("{ version = ").unwrap_or(rest);
    let (version, _) = rest.strip_prefix('"')?.split_once('"')?;
    // A setting may have the name of a crate.
    let is_number = version.starts_with(|c: char| c.is_ascii_digit() || "<>=".contains(c));
    is_number.then_some((name, version))
}

#[test]
fn the_reference_has_all_attributes_and_features() {
    let page = include_str!("../../src/attributes-and-features.md");

    let of_derive = include_str!("../../../goqueue-macros/src/lib.rs").lines();
    let rows = Vec::from_iter(of_derive.filter_map(|line| line.strip_prefix("/// |")));
    assert!(
        rows.len() > 20 && page.contains(&rows.join("\n|")),
        "expected the table of the macro"
    );

    let manifest = include_str!("../../../goqueue/Cargo.toml");
    let (_, features) = manifest.split_once("[features]\ndefault = ").unwrap();
    let (features, _) = features.split_once("\n[").unwrap();
    for (name, _) in features.lines().filter_map(|line| line.split_once(" = [")) {
        assert!(page.contains(&format!("\n| `{name}`")), "{name}");
    }
}
