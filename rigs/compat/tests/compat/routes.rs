//! Every HTTP route of the last release keeps its right, its parameters and its fields.
//!
//! This compares OpenAPI descriptions. The tests of goqueue-serve compare the present one with the
//! replies.

use std::collections::{BTreeMap, BTreeSet};

use goqueue_compat::scenario::{Result, openapi};
use serde_json::{Value, json};

/// A route, a parameter, a body or a field.
#[derive(Debug, Default)]
struct Part {
    types: BTreeSet<String>,
    is_required: bool,
}

/// The parts by their place, such as `post /v1/batches > request > application/json > name`.
type Parts = BTreeMap<String, Part>;

fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn add(parts: &mut Parts, all: &Value, place: &str, schema: &Value, is_required: bool) {
    let part = parts.entry(place.into()).or_default();
    part.is_required |= is_required;
    let types = items(&schema["type"]).chain([&schema["type"]]);
    part.types
        .extend(types.filter_map(Value::as_str).map(String::from));
    let target = schema["$ref"].as_str().and_then(|to| all.pointer(&to[1..]));
    let others = ["allOf", "anyOf", "oneOf"].map(|name| items(&schema[name]));
    for other in others.into_iter().flatten().chain(target) {
        add(parts, all, place, other, false);
    }
    for inner in ["items", "additionalProperties"] {
        if schema[inner].is_object() {
            add(parts, all, &format!("{place} > *"), &schema[inner], false);
        }
    }
    for (name, field) in entries(&schema["properties"]) {
        let is_required = items(&schema["required"]).any(|one| one == name);
        add(parts, all, &format!("{place} > {name}"), field, is_required);
    }
}

fn parts(all: &Value) -> Parts {
    let mut parts = Parts::new();
    for (path, methods) in entries(&all["paths"]) {
        for (method, route) in entries(methods) {
            let mut add = |place: &str, of: &Value, is_required| {
                let place = format!("{method} {path} > {place}");
                add(&mut parts, all, &place, &of["schema"], is_required);
            };
            // Generated clients name their methods after it.
            add(&format!("id {}", route["operationId"]), route, false);
            for right in items(&route["security"]) {
                add(&format!("right {right}"), right, false);
            }
            let body = &route["requestBody"];
            add("request", body, body["required"] == true);
            for one in items(&route["parameters"]) {
                let place = format!("request > {} in {}", one["name"], one["in"]);
                add(&place, one, one["required"] == true);
            }
            for (kind, content) in entries(&body["content"]) {
                add(&format!("request > {kind}"), content, false);
            }
            for (status, reply) in entries(&route["responses"]) {
                add(status, reply, false);
                for (kind, content) in entries(&reply["content"]) {
                    add(&format!("{status} > {kind}"), content, false);
                }
            }
        }
    }
    parts
}

fn is_request(place: &str) -> bool {
    place.split(" > ").nth(1) == Some("request")
}

/// Returns the changes that break a client of `old`.
fn breaks(old: &Value, new: &Value) -> Vec<String> {
    let (old, new, mut found) = (parts(old), parts(new), Vec::new());
    for (place, before) in &old {
        let Some(now) = new.get(place) else {
            found.push(format!("{place} is gone"));
            continue;
        };
        let (sent, read) = if is_request(place) {
            (before, now)
        } else {
            (now, before)
        };
        // A part without types may be any JSON.
        let fits =
            read.types.is_empty() || (!sent.types.is_empty() && sent.types.is_subset(&read.types));
        if !fits || (read.is_required && !sent.is_required) {
            found.push(format!("{place} was {before:?}, and is {now:?}"));
        }
    }
    for (place, now) in &new {
        let (parent, _) = place.rsplit_once(" > ").unwrap_or_default();
        let is_added = !old.contains_key(place) && old.contains_key(parent);
        if is_added && is_request(place) && now.is_required {
            found.push(format!("{place} is new and required"));
        }
    }
    found
}

fn released() -> Result<Value> {
    let description = include_str!("../../fixtures/interface/openapi.json");
    Ok(serde_json::from_str(description)?)
}

#[tokio::test]
async fn every_released_route_still_serves_its_clients() -> Result {
    let present = serde_json::from_str(&openapi().await?)?;
    let found = breaks(&released()?, &present);
    assert!(found.is_empty(), "\n{}", found.join("\n"));
    Ok(())
}

#[test]
fn each_kind_of_break_is_found() -> Result {
    let old = released()?;
    let (route, schemas) = ("/paths/~1v1~1signals~1{key}", "/components/schemas");
    for (base, place, value, expected) in [
        (route, "/delete", json!({}), "> 200 is gone"),
        (route, "/post/security/0/token/0", json!("admin"), "> right"),
        (route, "/post/parameters/1/name", json!("a"), "keep_ms"),
        (
            route,
            "/post/parameters/0/in",
            json!("query"),
            "new and required",
        ),
        (schemas, "/Retry/properties", json!({}), "jitter is gone"),
        (schemas, "/NewJob/required", json!(["tags"]), "tags was"),
        (schemas, "/Millis/type", json!("string"), "delay_ms was"),
        (schemas, "/Signal/required", json!([]), "changed was"),
        (
            schemas,
            "/Signal/properties/key/type",
            json!(["string", "null"]),
            "key was",
        ),
    ] {
        let mut new = old.clone();
        *new.pointer_mut(&format!("{base}{place}")).ok_or(place)? = value;
        let found = breaks(&old, &new).join("\n");
        assert!(found.contains(expected), "{place}: {found}");
    }
    Ok(())
}
