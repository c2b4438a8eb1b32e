//! Builds the OpenAPI document of an API from a table of its operations.

use std::borrow::Cow;
use std::collections::BTreeSet;

use axum::Json;
use coordinatool_base::api_error::ErrorKind;
use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde_json::{Map, Value, json};

use crate::schema_forms;

/// Names of query parameters, with their schema types. A type of several words, such as `"on off"`, is a
/// string enum of those words.
pub type Members = &'static [(&'static str, &'static str)];

/// Returns the schema of a Rust type, and adds the named types in it to the generator.
type SchemaOfType = fn(&mut SchemaGenerator) -> Schema;

/// An operation of an API.
#[derive(Debug, Clone, Copy)]
pub struct Operation {
    method: &'static str,
    path: &'static str,
    summary: &'static str,
    query: Members,
    request_type: Option<SchemaOfType>,
    response_type: Option<SchemaOfType>,
    /// Whether the operation runs in the background: it responds with 202 and a command id that can be
    /// polled.
    accepted: bool,
}

/// Describes a GET operation, which changes nothing.
pub const fn read(path: &'static str, summary: &'static str, query: Members) -> Operation {
    Operation {
        method: "get",
        path,
        summary,
        query,
        request_type: None,
        response_type: None,
        accepted: false,
    }
}

/// Describes a POST operation.
pub const fn act(path: &'static str, summary: &'static str) -> Operation {
    Operation { method: "post", ..read(path, summary, &[]) }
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

    /// Sets the type of the request body.
    pub const fn takes<T: JsonSchema>(self) -> Self {
        Self { request_type: Some(SchemaGenerator::subschema_for::<T>), ..self }
    }

    /// Sets the type of a successful response. Under `/api/`, this is the `response` member of the envelope.
    pub const fn returns<T: JsonSchema>(self) -> Self {
        Self { response_type: Some(SchemaGenerator::subschema_for::<T>), ..self }
    }

    /// HALO's routes and `/metrics` have no envelope, and return their errors as plain text.
    fn has_envelope(&self) -> bool {
        self.path.starts_with("/api/")
    }

    fn describe(&self, schemas: &mut Schemas) -> Value {
        let mut operation = json!({
            "summary": self.summary,
            "parameters": self.parameters(),
            "responses": self.responses(&mut schemas.responses),
        });

        if let Some(request_type) = self.request_type {
            let body = simplified(request_type(&mut schemas.requests));
            operation["requestBody"] = json!({"content": json_content(body)});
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

    /// Returns the `responses` object of the operation: 200, `default` for all errors, and 202 if it runs in
    /// the background. Adds the named types of their bodies to `generator`.
    fn responses(&self, generator: &mut SchemaGenerator) -> Value {
        let success = "Success: the requested data, the result of the action, or the planned consequences \
                       of a dry run";
        let failure = "400 invalid request, 403 forbidden, 404 not found, 409 not possible in the current \
                       state or without `force`, 422 invalid body or configuration, 503 unavailable or \
                       stopping";
        let mut responses = json!({"200": {"description": success}, "default": {"description": failure}});

        // The envelope is the JSON object that the routes under `/api/` put around each result or error.
        if self.has_envelope() {
            responses["default"]["content"] =
                json_content(generator.subschema_for::<ErrorEnvelope>().to_value());
        }
        if let Some(response_type) = self.response_type {
            let response = simplified(response_type(generator));
            let body = if self.has_envelope() { success_envelope(response) } else { response };
            responses["200"]["content"] = json_content(body);
        }

        // The 202 response has the same type as the response to a dry run.
        if self.accepted {
            responses["202"] = responses["200"].clone();
            responses["202"]["description"] =
                "Accepted: `command` is the id of the command, and `consequences` lists its effects".into();
        }
        responses
    }
}

/// The schema generators for requests and for responses. They are separate because a member with a default
/// is optional in a request, but always present in a response.
struct Schemas {
    requests: SchemaGenerator,
    responses: SchemaGenerator,
}

impl Schemas {
    fn new() -> Self {
        // The schemas of request bodies are inlined instead of named, so that their names cannot collide with
        // the names of response schemas.
        let requests = SchemaSettings::draft2020_12().with(|settings| settings.inline_subschemas = true);
        let responses = SchemaSettings::draft2020_12()
            .with(|settings| settings.definitions_path = "/components/schemas".into());
        let mut schemas = Self {
            requests: requests.for_deserialize().into_generator(),
            responses: responses.for_serialize().with_transform(schema_forms::simplify).into_generator(),
        };

        // Register `ErrorEnvelope` first, because clients rely on its schema name `Error`. If several types
        // have the same name, only the first registered type gets that name.
        schemas.responses.subschema_for::<ErrorEnvelope>();
        schemas
    }
}

fn simplified(mut schema: Schema) -> Value {
    schema_forms::simplify(&mut schema);
    schema.to_value()
}

fn json_content(schema: Value) -> Value {
    json!({"application/json": {"schema": schema}})
}

fn success_envelope(response: Value) -> Value {
    json!({
        "type": "object",
        "required": ["errors", "response", "success"],
        "properties": {
            "errors": {"type": "array", "items": {"type": "string"}},
            "response": response,
            "success": {"const": true},
        },
    })
}

fn schema(kind: &str) -> Value {
    let words: Vec<&str> = kind.split(' ').collect();
    if words.len() > 1 { json!({"type": "string", "enum": words}) } else { json!({"type": kind}) }
}

/// The body of an error response.
struct ErrorEnvelope;

impl JsonSchema for ErrorEnvelope {
    fn schema_name() -> Cow<'static, str> {
        "Error".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        let kinds = ErrorKind::ALL.map(ErrorKind::name);
        json_schema!({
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
}

/// Builds the OpenAPI document for these operations.
pub fn document(title: &str, operations: &[Operation]) -> Json<Value> {
    let mut paths: Map<String, Value> = Map::new();
    let mut schemas = Schemas::new();
    let mut seen = BTreeSet::new();
    for one in operations {
        debug_assert!(seen.insert((one.method, one.path)), "{} {} is described twice", one.method, one.path);
        let path = paths.entry(one.path).or_insert_with(|| json!({}));
        path[one.method] = one.describe(&mut schemas);
    }

    let mut named_schemas = schemas.responses.take_definitions(true);
    schema_forms::name_variants(&mut named_schemas);

    Json(json!({
        "openapi": "3.1.0",
        "info": {
            "title": title,
            "version": env!("CARGO_PKG_VERSION"),
            "description": "This API is served on a Unix socket for local administrators, and optionally \
                over TLS. All responses under /api/v1 have the form \
                {\"errors\": [], \"response\": ..., \"success\": true}.",
        },
        "paths": paths,
        "components": {"schemas": named_schemas},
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
    fn a_member_with_a_default_is_required_only_in_a_response() {
        #[derive(serde::Serialize, serde::Deserialize, JsonSchema)]
        struct Limits {
            #[serde(default)]
            files: u32,
        }
        let set = act("/api/v1/a", "Sets limits").takes::<Limits>().returns::<Limits>().accepted();

        let document = document("a", &[set]).0;

        let operation = &document["paths"]["/api/v1/a"]["post"];
        let request = &operation["requestBody"]["content"]["application/json"]["schema"];
        assert_eq!(request["properties"]["files"]["type"], "integer");
        assert!(request["required"].is_null());
        for status in ["200", "202"] {
            let envelope = &operation["responses"][status]["content"]["application/json"]["schema"];
            assert_eq!(envelope["properties"]["response"]["$ref"], "#/components/schemas/Limits");
        }
        assert_eq!(document["components"]["schemas"]["Limits"]["required"], json!(["files"]));
    }

    #[test]
    fn operations_describe_their_parameters_and_bodies() {
        let put = act("/a/{id}", "Changes a").takes::<String>();
        let operations = [
            read("/a/{id}", "An a", &[("limit", "integer")]),
            put.with_query(&[("all", "on off")]).accepted(),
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
        assert_eq!(a["post"]["parameters"][1]["schema"], json!({"type": "string", "enum": ["on", "off"]}));
        assert_eq!(
            a["post"]["requestBody"]["content"]["application/json"]["schema"],
            json!({"type": "string"})
        );
    }
}
