//! Checks a running service against its own OpenAPI document, with `tests/openapi_client.py`.

use std::path::Path;
use std::process::Command;

use serde_json::{Map, Value, json};

use crate::{Programs, TestDirectory};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../openapi_client.py");

/// Fetches the document and the `paths` with `get`, which returns a response's body. Checks that each response
/// matches its schema, and that a client generated from the document reads it without loss.
///
/// The area of the calling test must list `Tool::OpenApiClient`, so that the test runner installs the generator.
pub fn check_generated_client(paths: &[&str], get: impl Fn(&str) -> Value) {
    let responses: Map<String, Value> = paths.iter().map(|path| ((*path).to_owned(), get(path))).collect();
    let input = json!({"document": get("/api/v1/openapi.json"), "responses": responses});

    let directory = TestDirectory::new("openapi");
    std::fs::write(directory.join("input.json"), input.to_string()).unwrap();

    let library = Programs::with(&[]).path("../tools/openapi-client");
    assert!(Path::new(&library).exists(), "the client generator is missing; tests/run.sh installs it");
    let output = Command::new("python3")
        .arg(SCRIPT)
        .arg(directory.path())
        .env("PYTHONPATH", library)
        .output()
        .expect("cannot run python3");

    let printed = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{printed}");
}
