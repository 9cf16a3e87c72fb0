//! `commands.md`, from the output of `--help`.

use std::collections::BTreeMap;

use super::{check, link, one_line, sentence, table};
use crate::program::{goqueue, run};

/// A name, such as `--limit <N>`, and its description.
type Entry = (String, String);

/// An option that this many commands have is described once, under this heading.
const SHARED_BY: usize = 5;
const SHARED: &str = "Shared options";

struct Help {
    about: String,
    usage: String,
    /// `Commands`, `Arguments` and `Options`, with their entries.
    lists: Vec<(String, Vec<Entry>)>,
    /// The examples, which are indented, and the text around them.
    rest: String,
}

impl Help {
    fn of(command: &str) -> Self {
        let mut program = goqueue();
        program.args(command.split(' ').skip(1)).arg("--help");
        let help = run(program.env("COLUMNS", "100").env("NO_COLOR", "1")).out();
        let (about, help) = help.split_once("\nUsage: ").unwrap();
        let (usage, help) = help.split_once("\n\n").unwrap();
        let (listed, rest) = help.split_once("\nExamples:\n").unwrap();
        let mut lists: Vec<(String, Vec<Entry>)> = Vec::new();
        let mut is_new_paragraph = false;
        for line in listed.lines() {
            let (text, indent) = (line.trim(), line.len() - line.trim_start().len());
            match (indent, lists.last_mut()) {
                _ if text.is_empty() => {}
                (0, _) | (_, None) => {
                    let heading = text.strip_suffix(':');
                    let heading = heading
                        .unwrap_or_else(|| panic!("`{command}`: expected a heading, got {text}"));
                    lists.push((heading.into(), Vec::new()));
                }
                (1..=6, Some((_, entries))) => {
                    let (name, text) = text.split_once("  ").unwrap_or((text, ""));
                    entries.push((name.into(), text.into()));
                }
                (_, Some((_, entries))) => {
                    let (_, before) = entries.last_mut().unwrap();
                    if is_new_paragraph && !before.is_empty() && !text.starts_with('[') {
                        *before = sentence(before);
                    }
                    *before += &format!(" {text}");
                }
            }
            is_new_paragraph = text.is_empty();
        }
        // Each command aligns its descriptions in its own way, and an option is recognised by its
        // description.
        for (_, description) in lists.iter_mut().flat_map(|(_, entries)| entries) {
            *description = one_line(description);
        }
        Self {
            about: about.into(),
            usage: usage
                .replace("goqueue.exe", "goqueue")
                .replace("\n       ", "\n"),
            lists,
            rest: rest.into(),
        }
    }

    fn entries(&self, heading: &str) -> impl Iterator<Item = &Entry> {
        let list = self.lists.iter().find(|(one, _)| one == heading);
        list.into_iter().flat_map(|(_, entries)| entries)
    }
}

/// Escapes what Markdown would interpret outside of backticks, and marks options as code, since
/// mdBook makes a dash of `--`.
fn prose(text: &str) -> String {
    let (text, mut is_code) = (one_line(text), false);
    let words = text.split(' ').map(|word| {
        let is_plain = !is_code && !word.contains('`');
        is_code ^= word.matches('`').count() % 2 == 1;
        let bare = word.trim_matches(['(', ')', ',', '.', ';', ':']);
        match is_plain {
            true if bare.starts_with("--") => word.replacen(bare, &format!("`{bare}`"), 1),
            true => word.replace('*', "\\*").replace('<', "\\<"),
            false => word.into(),
        }
    });
    Vec::from_iter(words).join(" ")
}

/// Returns the help of a command and of its subcommands.
fn with_subcommands(command: &str) -> Vec<(String, Help)> {
    let help = Help::of(command);
    let names = help.entries("Commands").map(|(name, _)| name);
    let below = names.filter(|name| *name != "help");
    let below = below.flat_map(|name| with_subcommands(&format!("{command} {name}")));
    let below = Vec::from_iter(below);
    Vec::from_iter([(command.into(), help)].into_iter().chain(below))
}

/// Returns the section of a command. It leaves out the `global` options, and only names the
/// `shared` ones.
fn section(command: &str, help: &Help, global: &[&String], shared: &[&Entry]) -> String {
    let level = if command.matches(' ').count() < 2 {
        "##"
    } else {
        "###"
    };
    let mut text = format!("\n{level} `{command}`\n");
    for paragraph in help.about.split("\n\n") {
        text += &format!("\n{}\n", sentence(&prose(paragraph)));
    }
    text += &format!("\n```text\n{}\n```\n", help.usage);
    let mut named = Vec::new();
    for (heading, entries) in &help.lists {
        let mut rows = Vec::new();
        for entry @ (name, description) in entries {
            let mut cell = format!("`{name}`");
            if name == "help" || global.contains(&name) {
                continue;
            } else if heading == "Commands" {
                cell = link(&cell, &format!("{command} {name}"));
            } else if shared.contains(&entry) {
                named.extend(name.split(' ').rfind(|word| word.starts_with("--")));
                continue;
            }
            assert!(
                !description.is_empty(),
                "`{command}`: `{name}` needs a doc comment, which becomes its help"
            );
            rows.push([cell, prose(description)]);
        }
        let kind = heading.trim_end_matches('s').to_lowercase();
        text += &table([&kind, "description"], rows);
    }
    if !named.is_empty() {
        text += &format!("\n{}: `{}`\n", link(SHARED, SHARED), named.join("`, `"));
    }
    text += "\nExamples:\n";
    for paragraph in help.rest.trim_end().split("\n\n") {
        text += &match paragraph.strip_prefix("  ") {
            Some(lines) => format!("\n```text\n{}\n```\n", lines.replace("\n  ", "\n")),
            None => format!("\n{}\n", prose(paragraph)),
        };
    }
    text
}

#[test]
fn the_page_is_current() {
    let all = with_subcommands("goqueue");
    let ((program, own), commands) = all.split_first().unwrap();
    let global = Vec::from_iter(own.entries("Options").map(|(name, _)| name));
    let mut counts = BTreeMap::<&Entry, usize>::new();
    for (_, help) in commands {
        let lists = help.lists.iter().flat_map(|(_, entries)| entries);
        for entry in lists.filter(|(name, _)| name.starts_with('-') && !global.contains(&name)) {
            *counts.entry(entry).or_default() += 1;
        }
    }
    counts.retain(|_, count| *count >= SHARED_BY);
    let shared = Vec::from_iter(counts.into_keys());
    let row = |(name, text): &&Entry| [format!("`{name}`"), prose(text)];
    let mut text = section(program, own, &[], &[]);
    text += &format!(
        "\n## {SHARED}\n\nThe section of each command says which of these options it has.\n"
    );
    text += &table(["option", "description"], shared.iter().map(row));
    text.extend(
        commands
            .iter()
            .map(|(command, help)| section(command, help, &global, &shared)),
    );
    check("commands.md", &text);
}
