//! Encodes requests and decodes responses for etcd's JSON gateway
//! (`Documentation/dev-guide/api_grpc_gateway.md`, 3.4). Bytes are base64, 64-bit numbers are strings, and
//! fields that are zero or false are omitted.

use std::collections::BTreeMap;
use std::ops::Range;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::{Value, json};

use super::etcd::{Change, Condition, Error, Request, Response, Transaction};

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
    let compare: Value = conditions.iter().map(|condition| encode_condition(prefix, condition)).collect();
    let reads: Vec<Value> = reads
        .iter()
        .filter(|keys| !keys.is_empty())
        .map(|keys| json!({"request_range": encode_range(prefix, keys)}))
        .collect();

    // etcd runs the list `success` if the conditions hold, and the list `failure` otherwise. The caller needs
    // the reads in either case, so both lists contain them.
    let changes = changes.iter().map(|change| encode_change(prefix, change));
    let success: Value = changes.chain(reads.clone()).collect();
    json!({"compare": compare, "success": success, "failure": reads})
}

fn encode_condition(prefix: &str, condition: &Condition) -> Value {
    // A key that does not exist has the creation revision 0.
    let (name, comparison) = match condition {
        Condition::Absent(name) => (name, "EQUAL"),
        Condition::Present(name) => (name, "GREATER"),
        Condition::Equals(name, value) => {
            let key = encode_key(prefix, name);
            return json!({"key": key, "target": "VALUE", "value": STANDARD.encode(value)});
        }
    };
    json!({"key": encode_key(prefix, name), "target": "CREATE", "result": comparison, "create_revision": 0})
}

fn encode_change(prefix: &str, change: &Change) -> Value {
    match change {
        Change::Put(name, value, lease) => {
            let key = encode_key(prefix, name);
            let lease = lease.unwrap_or(0).to_string();
            json!({"request_put": {"key": key, "value": STANDARD.encode(value), "lease": lease}})
        }
        Change::Delete(keys) => json!({"request_delete_range": encode_range(prefix, keys)}),
    }
}

fn encode_range(prefix: &str, keys: &Range<String>) -> Value {
    json!({"key": encode_key(prefix, &keys.start), "range_end": encode_key(prefix, &keys.end)})
}

fn encode_key(prefix: &str, name: &str) -> String {
    STANDARD.encode(format!("{prefix}{name}"))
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
pub fn decode(prefix: &str, bytes: &[u8]) -> Result<Response, Error> {
    let mut body: Body = serde_json::from_slice(bytes).map_err(|_| unexpected_response(bytes))?;
    if let Some(first_of_stream) = body.result.take() {
        body = *first_of_stream;
    }

    match body.message.as_deref() {
        None if body.header.is_some() => {}
        // This is JSON from something other than etcd. It must not count as an expired lease.
        None => return Err(unexpected_response(bytes)),
        // An earlier attempt has created the lease, but its response was lost.
        Some("etcdserver: lease already exists") => {
            return Ok(Response { succeeded: true, ..Response::default() });
        }
        Some("etcdserver: mvcc: database space exceeded") => return Err(Error::Full),
        Some(message) => return Err(Error::Unavailable(format!("{message:.200}"))),
    }

    let values = decode_values(prefix, &body).ok_or_else(|| unexpected_response(bytes))?;
    let has_lease =
        body.ttl.and_then(|seconds| seconds.parse::<u64>().ok()).is_some_and(|seconds| seconds > 0);
    Ok(Response { succeeded: body.succeeded || has_lease, values })
}

/// Returns the keys and values that a transaction has read, or `None` if any of them is malformed.
fn decode_values(prefix: &str, body: &Body) -> Option<BTreeMap<String, Vec<u8>>> {
    let ranges = body.responses.iter().flat_map(|response| &response.response_range);
    let mut values = BTreeMap::new();
    for pair in ranges.flat_map(|range| &range.kvs) {
        let key = String::from_utf8(STANDARD.decode(&pair.key).ok()?).ok()?;
        values.insert(key.strip_prefix(prefix)?.to_owned(), STANDARD.decode(&pair.value).ok()?);
    }
    Some(values)
}

fn unexpected_response(bytes: &[u8]) -> Error {
    let text = String::from_utf8_lossy(bytes).trim().escape_debug().to_string();
    Error::Unavailable(format!("unexpected response: {text:.120}"))
}

/// Returns the fraction of its storage quota that an etcd member uses, given its `/metrics` output
/// (`Documentation/op-guide/maintenance.md`).
pub fn quota_used(metrics: &str) -> Option<f64> {
    let size = metric(metrics, "etcd_mvcc_db_total_size_in_bytes")?;
    let quota = metric(metrics, "etcd_server_quota_backend_bytes").filter(|quota| *quota > 0.0)?;
    Some(size / quota)
}

/// Returns true if an etcd member reports that it knows no leader, given its `/metrics` output
/// (`Documentation/metrics.md`). Such a member is cut off from the others, or etcd has lost its majority.
pub fn lacks_leader(metrics: &str) -> bool {
    metric(metrics, "etcd_server_has_leader") == Some(0.0)
}

fn metric(metrics: &str, name: &str) -> Option<f64> {
    metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.trim().parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_lacks_a_leader_only_if_it_reports_that() {
        let help = "# TYPE etcd_server_has_leader gauge\n";
        assert!(lacks_leader(&format!("{help}etcd_server_has_leader 0\n")));
        assert!(!lacks_leader(&format!("{help}etcd_server_has_leader 1\n")));
        assert!(!lacks_leader(help));
    }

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
