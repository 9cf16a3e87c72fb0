//! Replaces the rows of a table that another table has already with a link to that one.

use std::collections::BTreeMap;

use super::link_to;

/// Fewer rows are easier to read in place.
const FEWEST: usize = 3;

/// A row whose first cell is a name, such as `jobs[].id`.
struct Row<'a> {
    /// The part of the name up to its last dot.
    path: &'a str,
    name: &'a str,
    cells: Vec<&'a str>,
}

impl<'a> Row<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let (whole, rest) = line.strip_prefix("| `")?.split_once("` |")?;
        let (path, name) = whole.split_at(whole.rfind('.').map_or(0, |dot| dot + 1));
        let cells = rest
            .strip_suffix(" |")?
            .split(" |")
            .map(str::trim)
            .collect();
        Some(Self { path, name, cells })
    }

    /// Pages have their own columns and names of types, so between pages only the descriptions are
    /// compared.
    fn repeats(&self, other: &Self, is_same_page: bool) -> bool {
        self.name == other.name
            && match is_same_page {
                true => self.cells == other.cells,
                false => {
                    let has_link = self.cells.iter().any(|cell| cell.contains("](#"));
                    self.cells.last() == other.cells.last() && !has_link
                }
            }
    }
}

/// The rows of a section that have the same path.
struct Object<'a> {
    /// Empty for the page that is being written.
    page: &'a str,
    heading: &'a str,
    path: &'a str,
    rows: Vec<Row<'a>>,
}

/// Returns the objects of each section, with the numbers of their lines.
fn objects<'a>(page: &'a str, text: &'a str) -> Vec<(Object<'a>, Vec<usize>)> {
    let (mut all, mut heading) = (Vec::<(Object<'_>, Vec<usize>)>::new(), "");
    for (number, line) in text.lines().enumerate() {
        if line.starts_with("##") {
            heading = line.trim_start_matches(['#', ' ']);
        }
        let Some(row) = Row::parse(line) else {
            continue;
        };
        let path = row.path;
        let at = all
            .iter()
            .position(|(one, _)| (one.heading, one.path) == (heading, path));
        let at = at.unwrap_or_else(|| {
            let rows = Vec::new();
            all.push((
                Object {
                    page,
                    heading,
                    path,
                    rows,
                },
                Vec::new(),
            ));
            all.len() - 1
        });
        all[at].0.rows.push(row);
        all[at].1.push(number);
    }
    all
}

/// Returns the text without its repeats. The sections `first` keep their rows before any others do,
/// and so does the page `other`, which is given with its name.
pub(super) fn shorten(text: &str, first: &[&str], other: Option<(&str, &str)>) -> String {
    let others = other
        .into_iter()
        .flat_map(|(page, text)| objects(page, text));
    let mut shown = Vec::from_iter(others.map(|(object, _)| object));
    let mut lines = BTreeMap::from_iter(text.lines().map(String::from).enumerate());
    let mut own = objects("", text);
    own.sort_by_key(|(object, _)| !first.contains(&object.heading));
    for (mut object, mut numbers) in own {
        while let Some((source, same)) = largest_repeat(&object, &shown) {
            let names = same.iter().map(|at| format!("`{}`", object.rows[*at].name));
            let names = Vec::from_iter(names).join(", ");
            let of = |path: &str| format!("`{}`", path.trim_end_matches('.'));
            let field = match object.path {
                "" => names,
                path => format!("in {}: {names}", of(path)),
            };
            let mut place = link_to(source.heading, source.page, source.heading);
            if !source.path.is_empty() {
                place = format!("{} of {place}", of(source.path));
            }
            let empty = " |".repeat(object.rows[same[0]].cells.len() - 1);
            let number = numbers[same[0]];
            for at in same.into_iter().rev() {
                object.rows.remove(at);
                lines.remove(&numbers.remove(at));
            }
            lines.insert(number, format!("| {field} |{empty} As in {place}. |"));
        }
        shown.push(object);
    }
    lines.into_values().map(|line| line + "\n").collect()
}

/// Returns the object that has the most rows of this one, and the positions of those rows.
fn largest_repeat<'a>(
    object: &Object<'_>,
    shown: &'a [Object<'a>],
) -> Option<(&'a Object<'a>, Vec<usize>)> {
    let repeat = |source: &'a Object<'a>| {
        let is_same_page = source.page.is_empty();
        let has = |row: &Row<'_>| source.rows.iter().any(|one| row.repeats(one, is_same_page));
        let same = (0..object.rows.len()).filter(|at| has(&object.rows[*at]));
        (source, Vec::from_iter(same))
    };
    let repeats = shown.iter().rev().map(repeat);
    repeats
        .filter(|(_, same)| same.len() >= FEWEST)
        .max_by_key(|(_, same)| same.len())
}
