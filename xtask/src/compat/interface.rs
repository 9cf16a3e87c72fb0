//! Lists the flags and the JSON fields of a release, for the tests of the command.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::{Result, run};

/// Returns a line such as `goqueue dead list: --json -v` for a command and each of its subcommands.
pub(super) fn flags(program: &Path, command: &str) -> Result<String> {
    let help = run(Command::new(program)
        .args(command.split(' ').skip(1))
        .arg("-h"))?;
    let (mut own, mut below, mut section) = (format!("{command}:"), String::new(), "");
    for line in help.lines() {
        let entry = line.trim_start().split("  ").next().unwrap_or_default();
        match line.len() - line.trim_start().len() {
            0 => section = line,
            2 if section == "Commands:" && entry != "help" => {
                below += &flags(program, &format!("{command} {entry}"))?;
            }
            2 | 6 if entry.starts_with('-') => {
                let names = entry.split([' ', ',']).filter(|word| word.starts_with('-'));
                own.extend(names.flat_map(|name| [" ", name]));
            }
            _ => {}
        }
    }
    Ok(format!("{own}\n{below}"))
}

/// Returns a line with the command, the name and the type of each field on the page about JSON
/// output.
pub(super) fn json_fields(source: &Path) -> Result<String> {
    let list = source.join("goqueue-cli/tests/cli/references/json.txt");
    if list.exists() {
        return Ok(fs::read_to_string(list)?);
    }
    // Until 0.1.4, the page had a row for every field of every command.
    let page = fs::read_to_string(source.join("docs/src/json-output.md"))?;
    let (mut fields, mut command) = (String::new(), "");
    for line in page.lines() {
        if let Some(heading) = line.strip_prefix("## ") {
            command = heading;
        } else if line.starts_with("| `") {
            let cells: Vec<_> = line[2..].split(" | ").take(2).collect();
            fields += &format!("{command}: {}\n", cells.join(" | "));
        }
    }
    Ok(fields)
}
