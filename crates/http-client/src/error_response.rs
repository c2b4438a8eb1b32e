//! The body of an error response from the HSM daemon or the HA manager.

use coordinatool_base::api_error::ErrorKind;
use hyper::StatusCode;
use serde::Deserialize;

/// An error that an API returned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ErrorResponse {
    /// `None` if the kind is newer than this program, or if the server sent none and it cannot be inferred.
    pub kind: Option<ErrorKind>,
    /// The messages for the user.
    pub errors: Vec<String>,
}

impl ErrorResponse {
    /// Returns `None` if the body is not an API envelope.
    pub fn parse(status: StatusCode, body: &[u8]) -> Option<Self> {
        #[derive(Deserialize)]
        struct Envelope {
            #[serde(default)]
            errors: Vec<String>,
            kind: Option<String>,
        }
        let Envelope { errors, kind } = serde_json::from_slice(body).ok()?;
        let kind = match kind {
            Some(name) => ErrorKind::from_name(&name),
            None => infer_kind(status, &errors),
        };
        Some(Self { kind, errors })
    }
}

/// Infers the kinds that clients depend on, for servers that predate the `kind` member.
///
/// The prefixes are those servers' messages. Do not update them when the current messages change.
fn infer_kind(status: StatusCode, errors: &[String]) -> Option<ErrorKind> {
    let has_prefix = |prefix| errors.iter().any(|error| error.starts_with(prefix));
    match status {
        StatusCode::NOT_FOUND if has_prefix("there is no /") => Some(ErrorKind::UnknownPath),
        StatusCode::UNPROCESSABLE_ENTITY if has_prefix("the body: ") => Some(ErrorKind::InvalidBody),
        StatusCode::UNPROCESSABLE_ENTITY => Some(ErrorKind::InvalidConfiguration),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn kind(status: u16, body: Value) -> Option<ErrorKind> {
        ErrorResponse::parse(StatusCode::from_u16(status).unwrap(), body.to_string().as_bytes()).unwrap().kind
    }

    #[test]
    fn the_kind_does_not_depend_on_the_message() {
        for sent in ErrorKind::ALL {
            let body = json!({"errors": ["the body: x", "there is no /x"], "kind": sent.name()});
            assert_eq!(kind(sent.status(), body), Some(sent));
        }
        assert_eq!(kind(422, json!({"errors": ["x"], "kind": "of_a_later_version"})), None);
    }

    #[test]
    fn the_kind_is_inferred_for_an_older_server() {
        for (status, message, expected) in [
            (404, "there is no /api/v1/ha/devices", Some(ErrorKind::UnknownPath)),
            (404, "there is no command 9", None),
            (422, "the body: unknown field `x`", Some(ErrorKind::InvalidBody)),
            (422, "ha.yaml:3: unknown key", Some(ErrorKind::InvalidConfiguration)),
            (409, "the body: x", None),
        ] {
            assert_eq!(kind(status, json!({"errors": [message]})), expected, "{message}");
        }
    }

    #[test]
    fn other_bodies_are_not_envelopes() {
        assert_eq!(ErrorResponse::parse(StatusCode::NOT_FOUND, b"<html>"), None);
    }
}
