//! The OpenAPI document of the HA role.

use axum::Json;
use coordinatool_ha_model::status::AlertKind;
use coordinatool_http::document::{Members, Operation, act, document as build, read};
use serde_json::{Value, json};

/// What may be said with a command. All of it is optional.
const COMMAND: Members = &[
    ("reason", "string"),
    ("to", "string"),
    ("target", "string"),
    ("dry_run", "boolean"),
    ("force", "boolean"),
    ("seconds", "integer"),
    ("action", "on off status"),
];

const fn command(path: &'static str, summary: &'static str) -> Operation {
    act(path, summary, COMMAND).accepted()
}

/// The same for an order that takes jobs.
const JOBS: Members = &[
    ("reason", "string"),
    ("dry_run", "boolean"),
    ("force", "boolean"),
    ("writeconf", "boolean"),
    ("remove", "boolean"),
    ("repair", "boolean"),
    ("except", "array"),
];

const fn jobs(path: &'static str, summary: &'static str) -> Operation {
    act(path, summary, JOBS).accepted()
}

const OPERATIONS: &[Operation] = &[
    read("/api/v1/ha/status", "Everything at this moment", &[("revision", "integer"), ("wait", "integer")]),
    read(
        "/api/v1/ha/events",
        "What happened, oldest first",
        &[("object", "string"), ("since", "integer"), ("limit", "integer")],
    ),
    read(
        "/api/v1/ha/events/stream",
        "The same as server-sent events, and later ones as they happen",
        &[("object", "string"), ("since", "integer")],
    ),
    read(
        "/api/v1/ha/commands/{id}",
        "How far a command is; `wait`: answer when that changes, or after so many seconds",
        &[("wait", "integer")],
    ),
    read("/api/v1/ha/commands/{id}/jobs", "A command with its jobs and their steps", &[]),
    read("/api/v1/ha/commands/{id}/steps/{number}/output", "What a step has printed, from its server", &[]),
    command("/api/v1/ha/commands/{id}/pause", "No new step of a command begins"),
    command("/api/v1/ha/commands/{id}/resume", "Its steps begin again"),
    command("/api/v1/ha/commands/{id}/cancel", "Its steps are killed, and it ends"),
    command("/api/v1/ha/commands/{id}/retry", "What has failed of it, or was cancelled, is tried again"),
    jobs("/api/v1/ha/file-systems/{name}/create", "Read the configuration again, and make a file system"),
    jobs("/api/v1/ha/file-systems/{name}/extend", "The same for its new targets"),
    jobs("/api/v1/ha/file-systems/{name}/start", "Start its targets, in order"),
    jobs("/api/v1/ha/file-systems/{name}/stop", "Stop them; with `force` although it has clients"),
    jobs("/api/v1/ha/file-systems/{name}/nids", "Read the configuration again, and give it those NIDs"),
    jobs("/api/v1/ha/targets/{name}/retire", "An OST gets no new objects; with `remove` it is taken away"),
    jobs("/api/v1/ha/targets/{name}/check", "Run e2fsck on a stopped target"),
    jobs("/api/v1/ha/site/shutdown", "Stop everything, and shut the servers down, `except` some"),
    jobs("/api/v1/ha/site/start", "Power the servers on, `except` some, and start what was stopped"),
    read(
        "/api/v1/ha/service-nodes",
        "The NIDs at which clients look for each target, and the NIDs of each host",
        &[],
    ),
    read(
        "/api/v1/ha/devices",
        "The block devices of each host, with what is written on them",
        &[("signatures", "boolean")],
    ),
    read(
        "/api/v1/ha/file-systems",
        "File systems: configured, drafted, or only found mounted; `warnings`: with the hosts that did not answer",
        &[("warnings", "boolean")],
    ),
    read("/api/v1/ha/file-systems/{name}", "One of them", &[]),
    read(
        "/api/v1/ha/file-systems/{name}/draft",
        "A text for its file, `from` the free devices of some `hosts` or from what is mounted",
        &[("from", "devices mounted"), ("hosts", "string")],
    ),
    command("/api/v1/ha/groups/{id}/manage", "Look at a group anew, then keep it running"),
    command("/api/v1/ha/groups/{id}/unmanage", "Leave a group alone"),
    command("/api/v1/ha/groups/{id}/move", "Move a group `to` a host, or to the best other one"),
    command("/api/v1/ha/groups/{id}/start", "Start a group"),
    command("/api/v1/ha/groups/{id}/stop", "Stop a group and keep it stopped"),
    command("/api/v1/ha/groups/{id}/clear", "Forget the failures of a group and try again"),
    command("/api/v1/ha/groups/{id}/maintenance", "Leave a group alone for so many `seconds`"),
    command("/api/v1/ha/hosts/{id}/activate", "A host may run groups again"),
    command("/api/v1/ha/hosts/{id}/deactivate", "Move everything off a host and keep it free"),
    command("/api/v1/ha/hosts/{id}/leave", "Stop everything on a host, and let others take it"),
    command("/api/v1/ha/hosts/{id}/failback", "Bring the groups whose home a host is back to it"),
    command("/api/v1/ha/hosts/{id}/fence", "Power a host off and start its groups elsewhere"),
    command("/api/v1/ha/hosts/{id}/reset", "A host may be fenced automatically again"),
    command("/api/v1/ha/hosts/{id}/power", "Power a host `on` or `off`, or ask its devices (`status`)"),
    command(
        "/api/v1/ha/hosts/{id}/confirm_off",
        "An operator has seen that a host is off, and answers for it",
    ),
    command("/api/v1/ha/hosts/{id}/clear", "Forget failures on a host"),
    command("/api/v1/ha/hosts/{id}/maintenance", "Leave the groups of a host alone for so many `seconds`"),
    act(
        "/api/v1/ha/hosts/{id}/storage",
        "Have a storage plugin of a host change a component; `secrets` are neither stored nor shown",
        &[
            ("plugin", "string"),
            ("action", "string"),
            ("component", "string"),
            ("arguments", "object"),
            ("secrets", "object"),
            ("reason", "string"),
            ("dry_run", "boolean"),
        ],
    )
    .accepted(),
    command("/api/v1/ha/start", "Start a resource with what it depends on, or a group"),
    command("/api/v1/ha/stop", "Stop a resource with what depends on it, or a group"),
    command("/api/v1/ha/clear", "Forget all failures, or those of a `target`"),
    command("/api/v1/ha/maintenance", "Leave everything, or a `target`, alone for so many `seconds`"),
    command("/api/v1/ha/takeover", "This manager replaces whichever the agents obeyed until now"),
    command("/api/v1/ha/clear_events", "Begin the list of events anew"),
    command("/api/v1/ha/reload", "Read the configuration again"),
    command(
        "/api/v1/ha/etcd/detach",
        "This manager goes on alone with its copy of the state; on its socket only",
    ),
    command("/api/v1/ha/etcd/attach", "It brings its state back into etcd; on its socket only"),
    read(
        "/api/v1/ha/file-systems/{name}/parameters",
        "Lustre's parameters, or the one of this `name`: on the MGS, on the servers, and where these differ",
        &[("name", "string")],
    ),
    act(
        "/api/v1/ha/file-systems/{name}/parameters",
        "Set the parameter `name` to a `value`; with null, unset it",
        &[
            ("name", "string"),
            ("value", "string"),
            ("force", "boolean"),
            ("reason", "string"),
            ("dry_run", "boolean"),
        ],
    )
    .accepted(),
    read("/api/v1/openapi.json", "This document", &[]),
    read("/status", "HALO's status", &[]),
    act("/resources/{root}", "HALO's manage and unmanage", &[("managed", "boolean"), ("comment", "string")])
        .with_method("patch"),
    act(
        "/hosts/{id}",
        "HALO's commands for hosts",
        &[
            ("command", "failback fence activate deactivate reset"),
            ("force", "boolean"),
            ("comment", "string"),
        ],
    ),
    act("/clear_events", "HALO's events clear", &[]),
    read("/metrics", "Metrics for Prometheus, as text", &[]),
];

/// `GET /api/v1/openapi.json`
pub async fn document() -> Json<Value> {
    let mut document = build("coordinatool, high availability", OPERATIONS);
    document.0["components"]["schemas"]["Alert"] = alert_schema();
    document
}

fn alert_schema() -> Value {
    let kinds: Vec<&str> = AlertKind::ALL.iter().map(|kind| kind.as_str()).collect();
    json!({
        "type": "object",
        "description": "An element of `alerts` in the response of GET /api/v1/ha/status",
        "required": ["severity", "object", "text", "since"],
        "properties": {
            "kind": {
                "type": "string",
                "enum": kinds,
                "description": "The cause. Older managers omit it, and newer ones may add values",
            },
            "severity": {"type": "string", "enum": ["critical", "warning"]},
            "object": {"type": "string"},
            "text": {"type": "string", "description": "For people; it can change in any version"},
            "command": {"type": ["string", "null"]},
            "since": {"type": "integer", "description": "Nanoseconds since the Unix epoch"},
        },
    })
}

#[cfg(test)]
mod tests {
    #[tokio::test]
    async fn every_alert_kind_is_documented() {
        let document = super::document().await.0;
        let listed =
            document["components"]["schemas"]["Alert"]["properties"]["kind"]["enum"].as_array().unwrap();
        let manual = include_str!("../../../../docs/api.md");
        for kind in super::AlertKind::ALL {
            assert!(listed.contains(&kind.as_str().into()), "{kind:?}");
            assert!(manual.contains(&format!("| `{}` |", kind.as_str())), "{kind:?}");
        }
    }

    /// Also that nothing is described twice.
    #[tokio::test]
    async fn there_is_a_document() {
        let paths = super::document().await.0["paths"].take();
        assert!(paths["/resources/{root}"]["patch"].is_object() && paths["/api/v1/ha/{id}"].is_null());
    }
}
