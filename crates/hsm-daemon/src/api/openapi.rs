//! The OpenAPI document of the HSM daemon.

use axum::Json;
use coordinatool_hsm_api::{
    ApiStatus, CancelReport, DeadLetter, Drain, Ended, Failover, FileActivities, FileReport, Mover, Request,
    SwitchedOver, Switchover, Top, Workload,
};
use coordinatool_hsm_protocol::reconcile::Reconciled;
use coordinatool_http::document::{Operation, act, document as build, read};
use coordinatool_http::revision::Revised;
use serde_json::Value;

use super::commands::{CancelBody, DeadLettersBody, LimitBody, LockBody, SelectedCount};
use super::drain::{DrainBody, UndrainBody};
use super::paths::{FilePath, PathsBody};
use super::reconcile::RunBody;

const OPERATIONS: &[Operation] = &[
    read(
        "/api/v1/hsm/status",
        "Get the daemon's current status, without individual requests",
        &[("revision", "integer"), ("wait", "integer")],
    )
    .returns::<Revised<ApiStatus>>(),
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
    )
    .returns::<Vec<Request>>(),
    read(
        "/api/v1/hsm/explain",
        "Explain the state of a file's active requests, and list its completed requests",
        &[("fid", "string"), ("cookie", "string")],
    )
    .returns::<FileReport>(),
    read(
        "/api/v1/hsm/workload",
        "Get the counts of queued and running requests, and whether the daemon is dispatching",
        &[],
    )
    .returns::<Workload>(),
    read(
        "/api/v1/hsm/files",
        "Get the archive requests and remove requests of each file that `fid` names",
        &[("fid", "string")],
    )
    .returns::<FileActivities>(),
    act("/api/v1/hsm/paths", "Look up the paths and owners of files; this changes nothing")
        .takes::<PathsBody>()
        .returns::<Vec<FilePath>>(),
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
    )
    .returns::<Vec<Ended>>(),
    read(
        "/api/v1/hsm/top",
        "Get the current load in separate lists: by action and archive, by mover, by tag, by owner, and by \
         MDT and action",
        &[("tags", "integer")],
    )
    .returns::<Top>(),
    read(
        "/api/v1/hsm/events",
        "Stream the active alerts and then new events, as server-sent events. `kind` is a \
             comma-separated list of request, mover and alert",
        &[("kind", "string"), ("fid", "string"), ("mover", "string"), ("failed", "boolean")],
    ),
    read("/api/v1/hsm/movers", "List all movers and other peers", &[]).returns::<Vec<Mover>>(),
    read("/api/v1/hsm/seen-movers", "List the ids of all movers since the daemon's start", &[])
        .returns::<Vec<String>>(),
    act("/api/v1/hsm/movers/{id}/drain", "Stop dispatching to a mover and let its running requests finish")
        .returns::<()>(),
    act("/api/v1/hsm/movers/{id}/undrain", "Resume dispatching to a drained mover").returns::<()>(),
    act(
        "/api/v1/hsm/movers/{id}/limit",
        "Limit a mover to `max` concurrent requests; null removes the limit",
    )
    .takes::<LimitBody>()
    .returns::<()>(),
    act("/api/v1/hsm/movers/{id}/release", "End a mover's quarantine immediately").returns::<()>(),
    act(
        "/api/v1/hsm/archives/{id}/resume",
        "Resume an archive that was paused because movers could not write to it",
    )
    .returns::<()>(),
    act("/api/v1/hsm/cancel", "Cancel requests; with `preview`, only count the matching requests")
        .takes::<CancelBody>()
        .returns::<CancelReport>(),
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
    )
    .returns::<Vec<DeadLetter>>(),
    act("/api/v1/hsm/dead-letters/retry", "Resubmit failed requests to the MDT")
        .takes::<DeadLettersBody>()
        .returns::<SelectedCount>(),
    act("/api/v1/hsm/dead-letters/forget", "Remove requests from the list of failed requests")
        .takes::<DeadLettersBody>()
        .returns::<SelectedCount>(),
    act(
        "/api/v1/hsm/reconcile",
        "Reconcile the daemon's requests with the MDTs. The body is the text output of `lctl get_param \
         mdt.*.hsm.actions`; `adopt` is own, all or none",
    )
    .with_query(&[("source", "string"), ("all_mdts", "boolean"), ("adopt", "string")])
    .returns::<Reconciled>(),
    act(
        "/api/v1/hsm/reconcile/run",
        "Start a reconciliation from `observers` or `reconcile_command`, and return 202; with `wait`, \
         return its report",
    )
    .takes::<RunBody>()
    .returns::<Option<Reconciled>>()
    .accepted(),
    act(
        "/api/v1/hsm/lock",
        "Stop or resume dispatching: `lock` is unlocked, locked, or quit (lock, then exit when no \
             request is running)",
    )
    .takes::<LockBody>()
    .returns::<()>(),
    act(
        "/api/v1/hsm/drain",
        "Set or renew the hold `name`, which suspends dispatch for `seconds` or until the hold is ended. \
         Then wait up to `wait` seconds for the running requests to finish",
    )
    .takes::<DrainBody>()
    .returns::<Drain>(),
    act("/api/v1/hsm/undrain", "End the hold `name`").takes::<UndrainBody>().returns::<Drain>(),
    read(
        "/api/v1/hsm/failover",
        "Get the active daemon and the standbys; this route also works on a standby",
        &[],
    )
    .returns::<Failover>(),
    act(
        "/api/v1/hsm/switchover",
        "Hand over to the standby `to`, or to any healthy standby, and wait until it is serving",
    )
    .takes::<Switchover>()
    .returns::<SwitchedOver>(),
    read("/metrics", "Get metrics in the Prometheus text format", &[]),
    read("/api/v1/openapi.json", "Get this OpenAPI document", &[]),
];

/// `GET /api/v1/openapi.json`
pub(super) async fn document() -> Json<Value> {
    let mut document = build("coordinatool, HSM", OPERATIONS);

    // Unlike a command of the HA manager, a reconciliation has no id that could be polled.
    let accepted = &mut document.0["paths"]["/api/v1/hsm/reconcile/run"]["post"]["responses"]["202"];
    accepted["description"] = "Accepted: the reconciliation is requested, and `response` is null".into();
    document
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_json_route_has_a_response_schema() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let document = runtime.block_on(document()).0;

        let mut untyped = Vec::new();
        for (path, operations) in document["paths"].as_object().unwrap() {
            let mut operations = operations.as_object().unwrap().values();
            if operations.any(|operation| operation["responses"]["200"]["content"].is_null()) {
                untyped.push(path.as_str());
            }
        }
        untyped.sort_unstable();
        assert_eq!(untyped, ["/api/v1/hsm/events", "/api/v1/openapi.json", "/metrics"]);

        let limit = &document["paths"]["/api/v1/hsm/movers/{id}/limit"]["post"]["requestBody"];
        let limit = &limit["content"]["application/json"]["schema"];
        assert_eq!(limit["required"], serde_json::json!(["max"]));
        assert_eq!(limit["properties"]["max"]["type"], serde_json::json!(["integer", "null"]));
    }
}
