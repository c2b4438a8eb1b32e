//! Encodes requests and decodes responses for etcd's JSON gateway
//! (`Documentation/dev-guide/api_grpc_gateway.md`, 3.4). Bytes are base64, 64-bit numbers are strings, and
//! fields that are zero or false are omitted.

use std::ops::Range;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::{Value, json};

use super::etcd::{Answer, Change, Condition, Error, Request, Transaction};

/// Returns the URL path and the body of a request. `prefix` is prepended to every key.
pub fn encode(prefix: &str, request: &Request) -> (&'static str, String) {
    let (path, body) = match request {
        Request::Grant(id, length) => {
            ("/v3/lease/grant", json!({"ID": id.to_string(), "TTL": length.as_secs()}))
        }
        Request::KeepAlive(id) => ("/v3/lease/keepalive", json!({"ID": id.to_string()})),
        Request::Revoke(id) => ("/v3/lease/revoke", json!({"ID": id.to_string()})),
        Request::Transaction(whole) => ("/v3/kv/txn", transaction(prefix, whole)),
    };
    (path, body.to_string())
}

fn transaction(prefix: &str, Transaction { conditions, changes, reads }: &Transaction) -> Value {
    let key = |name: &str| STANDARD.encode(format!("{prefix}{name}"));
    let range = |keys: &Range<String>| json!({"key": key(&keys.start), "range_end": key(&keys.end)});
    let created =
        |name, result| json!({"key": key(name), "target": "CREATE", "result": result, "create_revision": 0});
    let compare = conditions.iter().map(|condition| match condition {
        Condition::Absent(name) => created(name, "EQUAL"),
        Condition::Present(name) => created(name, "GREATER"),
        Condition::Equals(name, value) => {
            json!({"key": key(name), "target": "VALUE", "value": STANDARD.encode(value)})
        }
    });
    let changes = changes.iter().map(|change| match change {
        Change::Put(name, value, lease) => {
            let lease = lease.unwrap_or(0).to_string();
            json!({"request_put": {"key": key(name), "value": STANDARD.encode(value), "lease": lease}})
        }
        Change::Delete(keys) => json!({"request_delete_range": range(keys)}),
    });
    let reads =
        reads.iter().filter(|keys| !keys.is_empty()).map(|keys| json!({"request_range": range(keys)}));
    let success: Value = changes.chain(reads.clone()).collect();
    json!({"compare": compare.collect::<Value>(), "success": success, "failure": reads.collect::<Value>()})
}

/// The relevant fields of all response types.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Body {
    header: Option<serde::de::IgnoredAny>,
    /// The error message, if the request failed.
    message: Option<String>,
    /// The first response of a stream.
    result: Option<Box<Body>>,
    #[serde(rename = "TTL")]
    ttl: Option<String>,
    succeeded: bool,
    responses: Vec<Body>,
    response_range: Option<Box<Body>>,
    kvs: Vec<Pair>,
}

#[derive(Deserialize)]
struct Pair {
    key: String,
    #[serde(default)]
    value: String,
}

/// Parses a response body. etcd errors are recognized by their messages (`v3rpc/rpctypes/error.go`).
///
/// # Errors
/// Fails if etcd returned an error, or if the body is not an etcd response.
pub fn decode(prefix: &str, bytes: &[u8]) -> Result<Answer, Error> {
    let unexpected = || {
        Error::Unavailable(format!(
            "unexpected response: {:.120}",
            String::from_utf8_lossy(bytes).trim().escape_debug().to_string()
        ))
    };
    let mut body: Body = serde_json::from_slice(bytes).map_err(|_| unexpected())?;
    let body = body.result.take().map_or(body, |first| *first);
    match body.message.as_deref() {
        None if body.header.is_some() => {}
        None => return Err(unexpected()),
        Some("etcdserver: lease already exists") => {
            return Ok(Answer { succeeded: true, ..Answer::default() });
        }
        Some("etcdserver: mvcc: database space exceeded") => return Err(Error::Full),
        Some(message) => return Err(Error::Unavailable(format!("{message:.200}"))),
    }
    let pairs =
        body.responses.iter().flat_map(|response| &response.response_range).flat_map(|range| &range.kvs);
    let values = pairs.map(|pair| {
        let key = String::from_utf8(STANDARD.decode(&pair.key).ok()?).ok()?;
        Some((key.strip_prefix(prefix)?.to_owned(), STANDARD.decode(&pair.value).ok()?))
    });
    let has_lease = body.ttl.and_then(|seconds| seconds.parse::<u64>().ok()) > Some(0);
    Ok(Answer {
        succeeded: body.succeeded || has_lease,
        values: values.collect::<Option<_>>().ok_or_else(unexpected)?,
    })
}

/// Returns the fraction of its storage quota that an etcd member uses, given its `/metrics` output
/// (`Documentation/op-guide/maintenance.md`).
pub fn quota_used(metrics: &str) -> Option<f64> {
    let value =
        |name: &str| metrics.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<f64>().ok());
    Some(
        value("etcd_mvcc_db_total_size_in_bytes ")?
            / value("etcd_server_quota_backend_bytes ").filter(|quota| *quota > 0.0)?,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The bodies are responses of etcd 3.4.23, with shortened headers.
    #[test]
    fn etcd_responses_are_decoded() {
        for (body, expected) in [
            (r#"{"header":{},"ID":"77","TTL":"2"}"#, Ok(true)),
            (r#"{"message":"etcdserver: lease already exists","code":9}"#, Ok(true)),
            (r#"{"result":{"header":{},"ID":"77","TTL":"2"}}"#, Ok(true)),
            (r#"{"result":{"header":{},"ID":"78"}}"#, Ok(false)),
            (r#"{"header":{},"responses":[{"response_range":{"header":{}}}]}"#, Ok(false)),
            (r#"{"message":"etcdserver: mvcc: database space exceeded","code":8}"#, Err(Error::Full)),
        ] {
            assert_eq!(decode("", body.as_bytes()).map(|answer| answer.succeeded), expected, "{body}");
        }
    }

    #[test]
    fn a_foreign_response_does_not_end_the_lease() {
        for body in ["{}", "<html>", r#"{"error":{"grpc_code":14}}"#] {
            assert!(matches!(decode("", body.as_bytes()), Err(Error::Unavailable(_))), "{body}");
        }
    }
}
