//! Lists the flags of a release, for the tests of the command.

/// Returns a line such as `goqueue dead list: --json --limit` for each command on the page
/// `commands.md`.
pub(super) fn flags(page: &str) -> String {
    let mut lines = String::new();
    for section in page.split("\n#") {
        let heading = section.lines().next().unwrap_or_default();
        let Some(command) = heading.split('`').nth(1) else {
            continue;
        };

        lines += &format!("{command}:");
        for line in section.lines() {
            let options = if line.starts_with("| `-") {
                line.split('`').nth(1).unwrap_or_default()
            } else if line.starts_with("[Shared options]") {
                line
            } else {
                continue;
            };
            let words = options.split([' ', ',', '`', '[']);
            for flag in words.filter(|word| word.starts_with('-')) {
                lines += &format!(" {flag}");
            }
        }
        lines += "\n";
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_has_its_own_flags_and_the_shared_ones() {
        let page = "# All commands\n\n## Shared options\n\n| `--json` | a |\n\n\
            ### `goqueue dead list`\n\n| `-w, --watch <N>` | like `--other` |\n\n\
            [Shared options](#shared-options): `--json`, `--limit`\n";
        assert_eq!(
            flags(page),
            "goqueue dead list: -w --watch --json --limit\n"
        );
    }
}
