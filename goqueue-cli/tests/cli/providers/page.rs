//! Reads the recipes of providers.md.

use std::collections::BTreeMap;

use super::StandIn;

const PAGE: &str = include_str!("../../../../docs/src/providers.md");

/// Returns each recipe as a configuration, by its heading and its position below that. A recipe is
/// a block of TOML, a line of a block of text, or a URL in a table.
pub(super) fn recipes() -> BTreeMap<(&'static str, usize), String> {
    let mut recipes = BTreeMap::new();
    let mut heading = "";
    let mut lines = PAGE.lines();

    while let Some(line) = lines.next() {
        let of_url = |url: &str| format!("driver = \"{url}\"");
        let block = lines.by_ref().take_while(|line| *line != "```");
        let found = match line {
            "```toml" => vec![Vec::from_iter(block).join("\n")],
            "```text" => block.map(of_url).collect(),
            _ if line.starts_with("##") => {
                heading = line.trim_start_matches(['#', ' ']);
                continue;
            }
            _ if line.starts_with('|') => {
                let urls = line.split('`').filter(|part| part.contains("://"));
                urls.filter(|url| !url.contains("http"))
                    .map(of_url)
                    .collect()
            }
            _ => continue,
        };

        for recipe in found {
            let nth = recipes.keys().filter(|(of, _)| *of == heading).count();
            recipes.insert((heading, nth), recipe);
        }
    }
    recipes
}

/// Returns a recipe with the addresses and the authority of a stand-in.
pub(super) fn local(recipe: &str, stand_in: &StandIn) -> String {
    let local = |line: &str| {
        let line = match line.find("/etc/").zip(line.find(".pem")) {
            Some((from, to)) => line.replace(
                &line[from..to + ".pem".len()],
                stand_in.certificates.ca().to_str().unwrap(),
            ),
            None => line.to_owned(),
        };
        with_local_address(&line, stand_in).unwrap_or(line)
    };
    Vec::from_iter(recipe.lines().map(local)).join("\n")
}

fn with_local_address(line: &str, stand_in: &StandIn) -> Option<String> {
    let (before, rest) = line.split_once("://")?;
    let (login, rest) = rest.split_at(rest.find('@').map_or(0, |at| at + 1));
    let (address, rest) = rest.split_at(rest.find(['/', '"', '#'])?);

    let (host, port) = match address.split_once(':') {
        Some((host, port)) => (host, port.parse().unwrap()),
        None if before.ends_with("postgres") => (address, 5432),
        None if before.ends_with("mysql") => (address, 3306),
        None => (address, 6379),
    };
    let mut addresses = stand_in.addresses.iter();
    let found = addresses.find(|(part, its_port, _)| host.contains(part) && port == *its_port);
    let (.., local) = found.unwrap_or_else(|| panic!("the provider has no {host}:{port}"));
    Some(format!("{before}://{login}{local}{rest}"))
}
