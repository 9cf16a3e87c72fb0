//! Generates the references of the book from the code. Each test fails if its page is out of date,
//! and rewrites it with `UPDATE_GOLDEN=1`.

mod commands;
mod json;
mod outputs;
mod repeats;
mod routes;
mod schemas;
mod settings;
mod source;

use std::{
    env, fs,
    path::{Path, PathBuf},
};

const START: &str = "<!-- generated from the code by goqueue-cli/tests/cli/references; UPDATE_GOLDEN=1 rewrites it -->\n";
const END: &str = "\n<!-- end of the generated part -->\n";

/// Every JSON field of every command, in lines such as ``"`goqueue purge --json`: `queue` |
/// string"``.
const JSON_FIELDS: &str = "goqueue-cli/tests/cli/references/json.txt";

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

fn path(name: &str) -> PathBuf {
    root().join("docs/src").join(name)
}

/// Returns a page of the book.
pub(super) fn page(name: &str) -> String {
    fs::read_to_string(path(name)).unwrap()
}

pub(super) fn json_fields() -> String {
    fs::read_to_string(root().join(JSON_FIELDS)).unwrap()
}

/// Compares the part of a page between the markers with `generated`, or replaces it.
#[track_caller]
fn check(name: &str, generated: &str) {
    let page = page(name);
    let (before, rest) = page.split_once(START).expect("the first marker");
    let (_, after) = rest.split_once(END).expect("the second marker");
    check_file(
        &path(name),
        &[before, START, generated, END, after].concat(),
    );
}

#[track_caller]
fn check_file(path: &Path, generated: &str) {
    let present = fs::read_to_string(path).unwrap();
    if present == generated {
        return;
    }
    let mut lines = present.lines().zip(generated.lines());
    let (old, new) = lines.find(|(old, new)| old != new).unwrap_or_default();
    assert!(
        env::var_os("UPDATE_GOLDEN").is_some(),
        "{} is out of date; `UPDATE_GOLDEN=1 cargo test -p goqueue-cli references` rewrites it\n- {old}\n+ {new}",
        path.display()
    );
    fs::write(path, generated).unwrap();
}

/// Returns a table after an empty line, or nothing if there are no rows.
fn table<const N: usize>(head: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let line = |cells: [String; N]| {
        let cells = cells.map(|cell| format!("| {} ", cell.replace('|', "\\|")));
        cells.concat().replace("|  ", "| ") + "|\n"
    };
    let rows: String = rows.into_iter().map(line).collect();
    if rows.is_empty() {
        return rows;
    }
    let rule = line(head.map(|_| "---".into()));
    format!("\n{}{rule}{rows}", line(head.map(String::from)))
}

/// Returns a link to a heading of the same page.
fn link(text: &str, heading: &str) -> String {
    link_to(text, "", heading)
}

fn link_to(text: &str, page: &str, heading: &str) -> String {
    let mut anchor = heading.to_lowercase().replace(' ', "-");
    anchor.retain(|c| c.is_alphanumeric() || "-_".contains(c));
    format!("[{text}]({page}#{anchor})")
}

/// Joins the lines of a text.
fn one_line(text: &str) -> String {
    Vec::from_iter(text.split_whitespace()).join(" ")
}

/// Adds the full stop that help texts and summaries leave out.
fn sentence(text: &str) -> String {
    format!("{}.", text.trim_end_matches('.'))
}
