//! Parses request bodies.

use axum::body::Bytes;
use coordinatool_base::api_error::ErrorKind;
use serde::de::DeserializeOwned;

use super::envelope::Problem;

/// Parses a JSON body. An empty body is treated as `{}`.
pub fn parse<T: DeserializeOwned>(bytes: &Bytes) -> Result<T, Problem> {
    let text: &[u8] = if bytes.is_empty() { b"{}" } else { bytes };
    serde_json::from_slice(text)
        .map_err(|error| Problem::new(ErrorKind::InvalidBody, format!("the body: {error}")))
}

/// Checks that the body is empty or `{}`, for actions that take all their arguments from the path.
pub fn nothing(bytes: &Bytes) -> Result<(), Problem> {
    #[derive(serde::Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Nothing {}
    parse::<Nothing>(bytes).map(|_| ())
}
