//! `json-output.md`, from the structs that the commands print.

use std::collections::BTreeMap;

use super::{
    JSON_FIELDS, check, check_file, link,
    outputs::{COMMANDS, NOTES, OBJECTS},
    repeats::shorten,
    root,
    source::Node,
    table,
};

const HEAD: [&str; 3] = ["field", "type", "description"];

/// The options of serde that the generator follows, or that do not change the output.
const OPTIONS: [&str; 4] = ["default", "flatten", "rename", "skip_serializing_if"];

#[derive(Default)]
struct Page {
    /// The types of `OBJECTS` that were met.
    objects: BTreeMap<String, Node>,
}

/// Returns the type in JSON, or `None` for a struct or an enum.
fn plain(name: &str) -> Option<&'static str> {
    Some(match name {
        "bool" => "boolean",
        "u16" | "u32" | "u64" | "usize" | "i64" | "f64" => "number",
        "str" | "String" | "QueueName" | "JobId" | "BatchId" | "Rate" => "string",
        "Vec" => "array",
        "BTreeMap" => "object",
        "RawValue" | "Value" => "any JSON",
        _ => return None,
    })
}

fn snake_case(name: &str) -> String {
    let words = name.chars().map(|c| match c.is_uppercase() {
        true => format!("_{}", c.to_lowercase()),
        false => c.into(),
    });
    words.collect::<String>().trim_start_matches('_').into()
}

fn note(name: &str) -> String {
    let found = NOTES.iter().filter(|(of, _)| *of == name);
    found.map(|(_, note)| format!("\n{note}\n")).collect()
}

/// Returns the row of the field that names the variant of an enum.
fn tag_row(of: &Node, path: &str) -> Option<[String; 3]> {
    let tag = of.serde.get("tag")?;
    let text = format!("The name of the {tag}.");
    Some([format!("`{path}{tag}`"), "string".into(), text])
}

impl Page {
    /// Returns the rows of a type, whose fields begin with `path`.
    fn rows(&mut self, of: &Node, path: &str) -> Vec<[String; 3]> {
        let mut rows = Vec::from_iter(tag_row(of, path));
        for field in &of.fields {
            for option in of.serde.keys().chain(field.serde.keys()) {
                let (file, name) = (field.file.display(), &field.name);
                assert!(
                    OPTIONS.contains(&option.as_str()),
                    "{file}: expected only the options {OPTIONS:?} of serde for `{name}`, got `{option}`"
                );
            }
            rows.extend(match field.has("flatten") {
                true => self.rows(&field.resolve(field.types.last().unwrap()), path),
                false => self.field_rows(field, path),
            });
        }
        rows
    }

    fn field_rows(&mut self, field: &Node, path: &str) -> Vec<[String; 3]> {
        let is_option = field.types[0] == "Option";
        let (outer, inner) = (
            &field.types[usize::from(is_option)],
            field.types.last().unwrap(),
        );
        let inner = plain(inner).is_none().then(|| field.resolve(inner));
        // An enum without a tag is the name of its variant.
        let object = inner.filter(|inner| inner.variants.is_empty() || inner.has("tag"));
        let mut kind = String::from(match (plain(outer), &object) {
            (Some(kind), _) => kind,
            (None, Some(_)) => "object",
            (None, None) => "string",
        });
        let mut doc = field.doc();
        match field.serde.get("skip_serializing_if").map(String::as_str) {
            // The page is about the command, which always asks.
            Some("is_not_asked_for") => {}
            Some(_) => {
                kind += " or absent";
                doc = doc.replace("`None`", "Absent");
            }
            None if is_option => {
                kind += " or null";
                doc = doc.replace("`None`", "Null");
            }
            None => {}
        }
        let name = format!("{path}{}", field.key());
        let path = format!("{name}{}.", if outer == "Vec" { "[]" } else { "" });
        let mut below = Vec::new();
        if let Some(object) = object {
            match OBJECTS.iter().find(|(name, _)| *name == object.name) {
                Some((_, heading)) => {
                    doc += &format!(" See {}.", link(heading, heading));
                    below.extend(tag_row(&object, &path));
                    self.objects.insert(object.name.clone(), object);
                }
                None => below = self.rows(&object, &path),
            }
        }
        [vec![[format!("`{name}`"), kind, doc]], below].concat()
    }

    /// Lists the variants of an enum with a tag, or of those that are flattened into a struct.
    fn variants(&mut self, of: &Node) -> String {
        let mut text = String::new();
        if let Some(tag) = of.serde.get("tag") {
            assert_eq!(of.serde["rename_all"], "snake_case", "{}", of.name);
            text += &format!("\n`{tag}` has one of these values, some with further fields:\n\n");
        }
        for variant in &of.variants {
            text += &format!("- `{}`: {}\n", snake_case(variant.key()), variant.doc());
            for [name, kind, doc] in self.rows(variant, "") {
                text += &format!("  - {name} ({kind}): {doc}\n");
            }
        }
        for field in of.fields.iter().filter(|field| field.has("flatten")) {
            text += &self.variants(&field.resolve(field.types.last().unwrap()));
        }
        text
    }
}

/// Returns the generated part of the page, and the list of all fields.
pub(super) fn generate() -> (String, String) {
    let (mut page, mut text, mut fields) = (Page::default(), String::new(), String::new());
    let mut section = |heading: &str, name: &str, rows: Vec<[String; 3]>| {
        fields.extend(
            rows.iter()
                .map(|[name, kind, _]| format!("{heading}: {name} | {kind}\n")),
        );
        format!("\n## {heading}\n{}{}", note(name), table(HEAD, rows))
    };
    for (command, file, name) in COMMANDS {
        let rows = page.rows(&Node::read(file, name), "");
        text += &section(&format!("`goqueue {command} --json`"), command, rows);
    }
    for (name, heading) in OBJECTS {
        if text.contains(&format!("\n## {heading}\n")) {
            continue;
        }
        let object = page.objects.remove(*name);
        let object = object.unwrap_or_else(|| panic!("no earlier section has a `{name}`"));
        text += &section(heading, name, page.rows(&object, ""));
        text += &page.variants(&object);
    }
    let objects = Vec::from_iter(OBJECTS.iter().map(|(_, heading)| *heading));
    (shorten(&text, &objects, None), fields)
}

#[test]
fn the_page_is_current() {
    let (page, fields) = generate();
    check("json-output.md", &page);
    check_file(&root().join(JSON_FIELDS), &fields);
}
