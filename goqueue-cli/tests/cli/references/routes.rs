//! `routes.md`, from the OpenAPI description that the server returns.

use std::collections::BTreeSet;

use axum::{body::to_bytes, http::Request};
use goqueue::{Queue, memory::MemoryDriver, serve::Api};
use serde_json::Value;
use tower::Service;

use super::{
    check, json, link,
    repeats::shorten,
    schemas::{self, description, entries, items, kind},
    sentence, table,
};

async fn openapi() -> Value {
    let mut api = Api::unguarded(&Queue::new(MemoryDriver::new()));
    let request = Request::get("/v1/openapi.json").body(String::new());
    let reply = api.call(request.unwrap()).await.unwrap();
    serde_json::from_slice(&to_bytes(reply.into_body(), usize::MAX).await.unwrap()).unwrap()
}

fn summary(operation: &Value) -> &str {
    let missing = || panic!("{} needs a doc comment", operation["operationId"]);
    operation["summary"].as_str().unwrap_or_else(missing)
}

/// Returns the least right that is enough.
fn right(operation: &Value) -> Option<String> {
    let right = items(&operation["security"]).last()?["token"][0].as_str()?;
    Some(format!("`{right}`"))
}

fn parameter(of: &Value) -> [String; 4] {
    let text = description(of);
    [
        format!("`{}`", of["name"].as_str().unwrap()),
        of["in"].as_str().unwrap().into(),
        kind(&of["schema"]),
        text.unwrap_or_else(|| panic!("the parameter {} needs a doc comment", of["name"])),
    ]
}

fn parameters(rows: impl IntoIterator<Item = [String; 4]>) -> String {
    table(["parameter", "in", "type", "description"], rows)
}

/// Returns what a request or a reply carries.
fn body(of: &Value) -> Option<String> {
    let (_, content) = entries(&of["content"]).next()?;
    let event = |(name, data): (&String, &Value)| format!("`{name}` with {}", kind(data));
    let events = Vec::from_iter(entries(&content["x-events"]).map(event));
    Some(match events.is_empty() {
        true => kind(&content["schema"]),
        false => format!("the events {}", events.join(" and ")),
    })
}

fn section(heading: &str, operation: &Value) -> String {
    let mut text = format!("\n### {heading}\n\n{}", sentence(summary(operation)));
    text.extend(description(operation).map(|more| format!(" {more}")));
    text += "\n\n";
    text.extend(right(operation).map(|right| format!("- Right: {right}\n")));
    let request = &operation["requestBody"];
    let optional = if request["required"] == true {
        ""
    } else {
        " (optional)"
    };
    text.extend(body(request).map(|body| format!("- Body{optional}: {body}\n")));
    for (status, reply) in entries(&operation["responses"]) {
        // All routes have the same errors, which the page lists once.
        if reply["content"]["application/problem+json"].is_null() {
            let body = body(reply)
                .map(|body| format!("{body}. "))
                .unwrap_or_default();
            let status = status.replace("default", "with another status");
            let about = sentence(&description(reply).unwrap());
            text += &format!("- Reply {status}: {body}{about}\n");
        }
    }
    let own = items(&operation["parameters"]).filter(|one| one["in"] != "path");
    text + &parameters(own.map(parameter))
}

#[tokio::test]
async fn the_page_is_current() {
    let all = openapi().await;
    let (mut overview, mut in_paths, mut sections) = (Vec::new(), BTreeSet::new(), String::new());
    for (path, methods) in entries(&all["paths"]) {
        for (method, operation) in entries(methods) {
            let route = format!("`{} {path}`", method.to_uppercase());
            let right = right(operation).unwrap();
            overview.push([link(&route, &route), right, summary(operation).into()]);
            let in_path = items(&operation["parameters"]).filter(|one| one["in"] == "path");
            in_paths.extend(in_path.map(parameter));
            sections += &section(&route, operation);
        }
    }
    let forwarded = &all["webhooks"]["job"]["post"];
    let (_, callback) = entries(&forwarded["callbacks"]["result"]).next().unwrap();
    let parts = [
        "\n## Overview\n",
        &table(["route", "right", "summary"], overview),
        "\nThe paths have these parameters:\n",
        &parameters(in_paths),
        "\n## Routes\n",
        &sections,
        "\n## Forwarded jobs\n",
        &section("The request to an endpoint", forwarded),
        &section("The callback of an endpoint", &callback["post"]),
        "\n## Schemas\n",
        &schemas::sections(&all),
    ];
    let (outputs, _) = json::generate();
    let page = shorten(&parts.concat(), &[], Some(("json-output.md", &outputs)));
    check("routes.md", &page);
}
