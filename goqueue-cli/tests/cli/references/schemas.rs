//! Describes the schemas of the OpenAPI description.

use serde_json::Value;

use super::{link, one_line, table};

pub(super) fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Returns the description of a schema, or that of one of its choices.
pub(super) fn description(of: &Value) -> Option<String> {
    let own = of["description"].as_str().map(one_line);
    own.or_else(|| items(&of["oneOf"]).find_map(description))
}

/// Returns the type in words, with its bounds.
pub(super) fn kind(schema: &Value) -> String {
    if let Some(target) = schema["$ref"].as_str() {
        let name = target.rsplit('/').next().unwrap();
        return link(name, name);
    }
    let types = items(&schema["type"]).chain([&schema["type"]]);
    let types = types.filter_map(Value::as_str).map(|name| match name {
        "array" => format!("array of {}", kind(&schema["items"])),
        "object" if schema["additionalProperties"].is_object() => {
            format!("map of {}", kind(&schema["additionalProperties"]))
        }
        "null" => name.into(),
        _ => name.to_owned() + &bounds(schema),
    });
    let mut all = Vec::from_iter(types.chain(items(&schema["oneOf"]).map(kind)));
    all.sort_by_key(|kind| kind == "null");
    match all.is_empty() {
        true => "any JSON".into(),
        false => all.join(" or "),
    }
}

fn bounds(schema: &Value) -> String {
    // A description lists the alternatives of a pattern.
    let pattern = schema["pattern"].as_str().filter(|one| !one.contains('|'));
    let [least, most, longest] =
        ["minimum", "maximum", "maxLength"].map(|name| schema[name].as_f64());
    match (pattern, least, most, longest) {
        (Some(pattern), ..) => format!(" (`{pattern}`)"),
        (_, Some(least), Some(most), _) => format!(" ({least} to {most})"),
        (_, Some(least), ..) if least > 0.0 => format!(" (at least {least})"),
        (.., Some(longest)) => format!(" (length up to {longest})"),
        _ => String::new(),
    }
}

/// Returns a row for each field of an object, also for those of flattened and of inline objects.
fn fields(all: &Value, schema: &Value, owner: &str, path: &str) -> Vec<[String; 4]> {
    let mut rows = Vec::new();
    for part in items(&schema["allOf"]) {
        let target = part["$ref"].as_str().and_then(|to| all.pointer(&to[1..]));
        rows.extend(fields(all, target.unwrap_or(part), owner, path));
    }
    for (name, field) in entries(&schema["properties"]) {
        let text = description(field).unwrap_or_else(|| {
            panic!("goqueue-serve: `{owner}::{name}` needs a doc comment, which becomes its description in the book")
        });
        let is_required = items(&schema["required"]).any(|one| one == name);
        let required = if is_required { "yes" } else { "" };
        rows.push([
            format!("`{path}{name}`"),
            kind(field),
            required.into(),
            text,
        ]);
        for inline in items(&field["oneOf"]).chain([field]) {
            rows.extend(fields(all, inline, owner, &format!("{path}{name}.")));
        }
    }
    rows
}

/// Returns a section for each schema.
pub(super) fn sections(all: &Value) -> String {
    let mut text = String::new();
    for (name, schema) in entries(&all["components"]["schemas"]) {
        text += &format!("\n### {name}\n");
        text.extend(description(schema).map(|about| format!("\n{about}\n")));
        let mut rows = fields(all, schema, name, "");
        rows.sort_by_key(|[name, _, required, _]| (required.is_empty(), name.replace('`', "")));
        if rows.is_empty() {
            text += &format!("\nType: {}.\n", kind(schema));
        }
        text += &table(["field", "type", "required", "description"], rows);
    }
    text
}
