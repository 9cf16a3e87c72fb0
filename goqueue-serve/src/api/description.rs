//! Adds what all operations have in common to the description that utoipa generates.

use std::sync::Arc;

use http::{Method, StatusCode};
use serde_json::{Value, json};
use utoipa::{PartialSchema, openapi::OpenApi};

use crate::{
    problem::{PROBLEM_JSON, Problem},
    tokens::Right,
};

pub(super) struct Description(Value);

impl Description {
    pub(super) fn new(generated: &OpenApi) -> Self {
        let mut all = json!(generated);
        all["info"] = json!({
            "title": "goqueue",
            "version": env!("CARGO_PKG_VERSION"),
            "description": "Times are milliseconds since the Unix epoch, and fields that end in `_ms` are durations in \
                            milliseconds. Later versions may add fields to replies.",
        });
        all["components"]["schemas"]["Problem"] = json!(Problem::schema());
        all["components"]["securitySchemes"]["token"] =
            json!({ "type": "http", "scheme": "bearer" });
        super::hooks::describe(&mut all);
        Self(all)
    }

    /// Adds the right, the parameters of the path and the errors to the operation of a handler.
    /// Returns its method, its path and the parameters of its query.
    pub(super) fn complete(
        &mut self,
        handler: &str,
        right: Right,
    ) -> (Method, String, Arc<[String]>) {
        let paths = self.0["paths"].as_object_mut().into_iter().flatten();
        let mut operations = paths.flat_map(|(path, methods)| {
            let methods = methods.as_object_mut().into_iter().flatten();
            methods.map(move |(method, operation)| (path, method, operation))
        });
        let found = operations.find(|(_, _, operation)| operation["operationId"] == handler);
        let (path, method, operation) = found.expect("each handler is described");
        let method: Method = method.to_uppercase().parse().expect("a standard method");

        let read = (right == Right::Metrics).then_some(Right::Read);
        let rights = read.into_iter().chain([right]);
        operation["security"] = rights
            .map(|right| json!({ "token": [right.as_str()] }))
            .collect();
        operation["tags"] = json!([path.split('/').nth(2)]);

        let names = path
            .split('/')
            .filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
        let own = operation["parameters"]
            .as_array()
            .cloned()
            .unwrap_or_default();
        let in_query = own.iter().filter(|one| one["in"] == "query");
        let in_query = in_query
            .filter_map(|one| Some(one["name"].as_str()?.to_owned()))
            .collect();
        operation["parameters"] = names.map(parameter).chain(own).collect();

        // OpenAPI 3.1 has no field for the data of an event.
        if let Some(stream) = operation.pointer_mut("/responses/200/content/text~1event-stream") {
            let data = match handler {
                "watch_job" => "JobEvent",
                _ => "Batch",
            };
            let schema = |name: &str| json!({ "$ref": format!("#/components/schemas/{name}") });
            stream["x-events"] = json!({ "status": schema(data), "problem": schema("Problem") });
        }

        let of_changes: &[u16] = if method == Method::GET {
            &[]
        } else {
            &[408, 409, 413]
        };
        for code in [400, 401, 403, 404, 422, 500, 503].iter().chain(of_changes) {
            operation["responses"][code.to_string()] = json!({
                "description": StatusCode::from_u16(*code).ok().and_then(|code| code.canonical_reason()),
                "content": { PROBLEM_JSON: { "schema": { "$ref": "#/components/schemas/Problem" } } },
            });
        }

        (method, path.clone(), in_query)
    }

    pub(super) fn to_json(&self) -> String {
        self.0.to_string()
    }
}

fn parameter(name: &str) -> Value {
    let schema = match name {
        "id" => json!({ "type": "string", "format": "uuid" }),
        "queue" => json!({ "type": "string", "pattern": "^[A-Za-z0-9_.-]{1,64}$" }),
        "name" => json!({ "type": "string", "pattern": "^[A-Za-z0-9_.:/-]{1,128}$" }),
        _ => json!({ "type": "string", "minLength": 1, "maxLength": 128 }),
    };
    let description = match name {
        "id" => "The id of the job, batch or workflow.",
        "queue" => "The name of the queue.",
        "name" => "The name of the schedule.",
        _ => "The key of the signal or message.",
    };

    json!({ "name": name, "in": "path", "required": true, "description": description, "schema": schema })
}
