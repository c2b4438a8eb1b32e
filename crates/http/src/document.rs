//! Builds the OpenAPI document of an API from a table of its operations.

use std::collections::BTreeSet;

use axum::Json;
use coordinatool_base::api_error::ErrorKind;
use serde_json::{Map, Value, json};

/// Names of body members or query parameters, with their schema types. A type of several words, such as `"on
/// off"`, is a string enum of those words.
pub type Members = &'static [(&'static str, &'static str)];

/// An operation of an API.
#[derive(Debug, Clone, Copy)]
pub struct Operation {
    method: &'static str,
    path: &'static str,
    summary: &'static str,
    query: Members,
    body: Members,
    /// Whether the operation runs in the background: it responds with 202 and a command id that can be
    /// polled.
    accepted: bool,
}

/// Describes a GET operation, which changes nothing.
pub const fn read(path: &'static str, summary: &'static str, query: Members) -> Operation {
    Operation { method: "get", path, summary, query, body: &[], accepted: false }
}

/// Describes a POST operation.
pub const fn act(path: &'static str, summary: &'static str, body: Members) -> Operation {
    Operation { method: "post", path, summary, query: &[], body, accepted: false }
}

impl Operation {
    /// Sets the HTTP method.
    pub const fn with_method(self, method: &'static str) -> Self {
        Self { method, ..self }
    }

    /// Sets the query parameters.
    pub const fn with_query(self, query: Members) -> Self {
        Self { query, ..self }
    }

    /// Marks the operation as running in the background (202 Accepted).
    pub const fn accepted(self) -> Self {
        Self { accepted: true, ..self }
    }

    fn describe(&self) -> Value {
        let mut operation = json!({
            "summary": self.summary,
            "parameters": self.parameters(),
            "responses": self.responses(),
        });

        if !self.body.is_empty() {
            let properties: Map<String, Value> =
                self.body.iter().map(|(name, kind)| ((*name).to_owned(), schema(kind))).collect();
            let body = json!({"type": "object", "additionalProperties": false, "properties": properties});
            operation["requestBody"] = json!({"content": {"application/json": {"schema": body}}});
        }
        operation
    }

    /// Describes the `{NAME}` segments of the path, and then the query parameters.
    fn parameters(&self) -> Vec<Value> {
        let in_path =
            self.path.split('/').filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}')).map(
                |name| json!({"name": name, "in": "path", "required": true, "schema": schema("string")}),
            );
        let in_query = self.query.iter().map(
            |(name, kind)| json!({"name": name, "in": "query", "required": false, "schema": schema(kind)}),
        );
        in_path.chain(in_query).collect()
    }

    fn responses(&self) -> Value {
        let success = "Success: the requested data, the result of the action, or the planned consequences \
                       of a dry run";
        let failure = "400 invalid request, 403 forbidden, 404 not found, 409 not possible in the current \
                       state or without `force`, 422 invalid body or configuration, 503 unavailable or \
                       stopping";
        let mut responses = json!({"200": {"description": success}, "default": {"description": failure}});

        // HALO's routes return their errors as plain text.
        if self.path.starts_with("/api/") {
            responses["default"]["content"] =
                json!({"application/json": {"schema": {"$ref": "#/components/schemas/Error"}}});
        }

        if self.accepted {
            let accepted =
                "Accepted: `command` is the id of the command, and `consequences` lists its effects";
            responses["202"] = json!({"description": accepted});
        }
        responses
    }
}

fn schema(kind: &str) -> Value {
    let words: Vec<&str> = kind.split(' ').collect();
    if words.len() > 1 { json!({"type": "string", "enum": words}) } else { json!({"type": kind}) }
}

fn error_schema() -> Value {
    let kinds = ErrorKind::ALL.map(ErrorKind::name);
    json!({
        "type": "object",
        "required": ["errors", "kind", "response", "success"],
        "properties": {
            "errors": {
                "type": "array",
                "items": {"type": "string"},
                "description": "Human-readable messages. They can change in any version.",
            },
            "kind": {"type": "string", "enum": kinds, "description": "Stable. Later versions can add kinds."},
            "response": {"type": "null"},
            "success": {"const": false},
        },
    })
}

/// Builds the OpenAPI document for these operations.
pub fn document(title: &str, operations: &[Operation]) -> Json<Value> {
    let mut paths: Map<String, Value> = Map::new();
    let mut seen = BTreeSet::new();
    for one in operations {
        debug_assert!(seen.insert((one.method, one.path)), "{} {} is described twice", one.method, one.path);
        let path = paths.entry(one.path).or_insert_with(|| json!({}));
        path[one.method] = one.describe();
    }
    Json(json!({
        "openapi": "3.1.0",
        "info": {
            "title": title,
            "version": env!("CARGO_PKG_VERSION"),
            "description": "Served on a Unix socket for local administrators, and optionally over TLS. All \
                 responses under /api/v1 have the form \
                 {\"errors\": [], \"response\": ..., \"success\": true}.",
        },
        "paths": paths,
        "components": {"schemas": {"Error": error_schema()}},
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_refer_to_a_schema_with_the_kinds() {
        let document = document("a", &[read("/api/v1/a", "An a", &[])]).0;
        let content = &document["paths"]["/api/v1/a"]["get"]["responses"]["default"]["content"];
        let reference = content["application/json"]["schema"]["$ref"].as_str().unwrap();
        let schema = document.pointer(reference.trim_start_matches('#')).unwrap();
        assert!(schema["properties"]["kind"]["enum"].as_array().unwrap().contains(&json!("unknown_path")));
    }

    #[test]
    fn operations_describe_their_parameters_and_bodies() {
        let put = act("/a/{id}", "Changes a", &[("why", "string"), ("to", "on off")]);
        let operations = [
            read("/a/{id}", "An a", &[("limit", "integer")]),
            put.with_query(&[("all", "boolean")]).accepted(),
        ];
        let paths = document("a", &operations).0["paths"].take();
        let a = &paths["/a/{id}"];
        let named = |parameter: &Value| parameter["name"].as_str().unwrap().to_owned();
        let names = |one: &Value| -> Vec<String> {
            one["parameters"].as_array().unwrap().iter().map(named).collect()
        };
        assert_eq!(
            (names(&a["get"]), names(&a["post"])),
            (vec!["id".into(), "limit".into()], vec!["id".into(), "all".into()])
        );
        assert!(a["get"]["requestBody"].is_null() && a["get"]["responses"]["202"].is_null());
        assert!(!a["post"]["responses"]["202"].is_null());
        let body = &a["post"]["requestBody"]["content"]["application/json"]["schema"]["properties"];
        assert_eq!(
            *body,
            json!({"why": {"type": "string"}, "to": {"type": "string", "enum": ["on", "off"]}})
        );
    }
}
