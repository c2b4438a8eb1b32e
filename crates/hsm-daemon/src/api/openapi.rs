//! The OpenAPI document of the HSM daemon.

use axum::Json;
use coordinatool_http::document::{Operation, act, document as build, read};
use serde_json::Value;

const OPERATIONS: &[Operation] = &[
    read(
        "/api/v1/hsm/status",
        "Get the daemon's current status, without individual requests",
        &[("revision", "integer"), ("wait", "integer")],
    ),
    read(
        "/api/v1/hsm/requests",
        "List all requests, unordered and each at most once, one per line inside the response \
             envelope",
        &[
            ("fid", "string"),
            ("cookie", "string"),
            ("hint", "string"),
            ("user", "integer"),
            ("mover", "string"),
            ("archive_id", "integer"),
            ("action", "string"),
            ("running", "boolean"),
            ("state", "string"),
            ("limit", "integer"),
        ],
    ),
    read(
        "/api/v1/hsm/explain",
        "Explain the state of a file's active requests, and list its completed requests",
        &[("fid", "string"), ("cookie", "string")],
    ),
    read("/api/v1/hsm/workload", "Get the numbers of requests, and whether they are dispatched", &[]),
    read("/api/v1/hsm/files", "Get the archive and remove requests of many files", &[("fid", "string")]),
    read(
        "/api/v1/hsm/history",
        "List completed requests, most recent first",
        &[
            ("fid", "string"),
            ("mover", "string"),
            ("status", "integer"),
            ("failed", "boolean"),
            ("limit", "integer"),
        ],
    ),
    read(
        "/api/v1/hsm/top",
        "Get the current load by action and archive, mover, tag and user",
        &[("tags", "integer")],
    ),
    read(
        "/api/v1/hsm/events",
        "Stream the active alerts and then new events, as server-sent events. `kind` is a \
             comma-separated list of request, mover and alert",
        &[("kind", "string"), ("fid", "string"), ("mover", "string"), ("failed", "boolean")],
    ),
    read("/api/v1/hsm/movers", "List all movers and other peers", &[]),
    act(
        "/api/v1/hsm/movers/{id}/drain",
        "Stop dispatching to a mover and let its running requests finish",
        &[],
    ),
    act("/api/v1/hsm/movers/{id}/undrain", "Resume dispatching to a drained mover", &[]),
    act(
        "/api/v1/hsm/movers/{id}/limit",
        "Limit a mover to `max` concurrent requests; null removes the limit",
        &[("max", "integer")],
    ),
    act("/api/v1/hsm/movers/{id}/release", "End a mover's quarantine immediately", &[]),
    act(
        "/api/v1/hsm/archives/{id}/resume",
        "Resume an archive that was paused because movers could not write to it",
        &[],
    ),
    act(
        "/api/v1/hsm/cancel",
        "Cancel requests; with `preview`, only count the matching requests",
        &[("select", "object"), ("preview", "boolean"), ("examples", "integer")],
    ),
    read(
        "/api/v1/hsm/dead-letters",
        "List failed requests that can be retried; `trying` includes those that are being retried",
        &[
            ("fid", "string"),
            ("cookie", "string"),
            ("hint", "string"),
            ("mover", "string"),
            ("archive_id", "integer"),
            ("action", "string"),
            ("trying", "boolean"),
        ],
    ),
    act("/api/v1/hsm/dead-letters/retry", "Resubmit failed requests to the MDT", &[("select", "object")]),
    act(
        "/api/v1/hsm/dead-letters/forget",
        "Remove requests from the list of failed requests",
        &[("select", "object")],
    ),
    act(
        "/api/v1/hsm/reconcile",
        "Reconcile the daemon's requests with the MDTs. The body is the text output of `lctl get_param \
         mdt.*.hsm.actions`; `adopt` is own, all or none",
        &[],
    )
    .with_query(&[("source", "string"), ("all_mdts", "boolean"), ("adopt", "string")]),
    act(
        "/api/v1/hsm/reconcile/run",
        "Start a reconciliation from `observers` or `reconcile_command`, and return 202; with `wait`, \
         return its report",
        &[("wait", "boolean")],
    ),
    act(
        "/api/v1/hsm/lock",
        "Stop or resume dispatching: `lock` is unlocked, locked, or quit (lock, then exit when no \
             request is running)",
        &[("lock", "unlocked locked quit")],
    ),
    act(
        "/api/v1/hsm/drain",
        "Set or renew the hold `name`, which suspends dispatch for `seconds` or until it is ended, and wait \
         up to `wait` seconds for the running requests",
        &[
            ("name", "string"),
            ("fsname", "string"),
            ("reason", "string"),
            ("seconds", "integer"),
            ("wait", "integer"),
        ],
    ),
    act("/api/v1/hsm/undrain", "End the hold `name`", &[("name", "string"), ("fsname", "string")]),
    read("/api/v1/hsm/failover", "Get the active daemon and the standbys; a standby also answers this", &[]),
    act(
        "/api/v1/hsm/switchover",
        "Hand over to the standby `to`, or to any healthy standby, and wait until it is serving",
        &[("to", "string")],
    ),
    read("/metrics", "Get metrics in the Prometheus text format", &[]),
    read("/api/v1/openapi.json", "Get this OpenAPI document", &[]),
];

/// `GET /api/v1/openapi.json`
pub(super) async fn document() -> Json<Value> {
    build("coordinatool, HSM", OPERATIONS)
}
