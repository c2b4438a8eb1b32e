//! The OpenAPI document of the HA manager.

use axum::Json;
use coordinatool_ha_model::status::AlertKind;
use coordinatool_http::document::{Members, Operation, act, document as build, read};
use serde_json::{Value, json};

/// The members of a command's request body. All are optional.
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

/// The members of the request body of a command that runs as jobs.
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
    read(
        "/api/v1/ha/status",
        "Get the current status of the cluster",
        &[("revision", "integer"), ("wait", "integer")],
    ),
    read(
        "/api/v1/ha/events",
        "List events, oldest first",
        &[("object", "string"), ("since", "integer"), ("limit", "integer")],
    ),
    read(
        "/api/v1/ha/events/stream",
        "Stream past and new events as server-sent events",
        &[("object", "string"), ("since", "integer")],
    ),
    read(
        "/api/v1/ha/commands/{id}",
        "Get the progress of a command; with `wait`, respond when it changes or after that many \
             seconds",
        &[("wait", "integer")],
    ),
    read("/api/v1/ha/commands/{id}/jobs", "Get a command with its jobs and their steps", &[]),
    read(
        "/api/v1/ha/commands/{id}/steps/{number}/output",
        "Get the output of a step from the server that ran it",
        &[],
    ),
    command("/api/v1/ha/commands/{id}/pause", "Pause a command, so that it starts no new steps"),
    command("/api/v1/ha/commands/{id}/resume", "Resume a paused command"),
    command("/api/v1/ha/commands/{id}/cancel", "Cancel a command and kill its running steps"),
    command("/api/v1/ha/commands/{id}/retry", "Retry the failed or cancelled jobs of a command"),
    act(
        "/api/v1/ha/file-systems/{name}/create",
        "Reload the configuration and create a file system; with `disks` (objects with `serial`, `role` and \
         `home`), write its file in ha.d first",
        &[("reason", "string"), ("dry_run", "boolean"), ("disks", "array")],
    )
    .accepted(),
    jobs(
        "/api/v1/ha/file-systems/{name}/extend",
        "Reload the configuration and add the new targets of a file system",
    ),
    jobs("/api/v1/ha/file-systems/{name}/start", "Start the targets of a file system in start order"),
    jobs(
        "/api/v1/ha/file-systems/{name}/stop",
        "Stop the targets of a file system; with `force`, even if clients have it mounted",
    ),
    jobs(
        "/api/v1/ha/file-systems/{name}/nids",
        "Reload the configuration and apply the configured NIDs to a file system",
    ),
    jobs(
        "/api/v1/ha/file-systems/{name}/skip_drain",
        "Let the MDTs of a file system stop without waiting any longer for running HSM requests",
    ),
    jobs(
        "/api/v1/ha/targets/{name}/retire",
        "Stop creating new objects on an OST; with `remove`, remove the OST from its file system",
    ),
    jobs("/api/v1/ha/targets/{name}/check", "Run e2fsck on a stopped target"),
    jobs(
        "/api/v1/ha/site/shutdown",
        "Stop all resources and shut down the servers, apart from those in `except`",
    ),
    jobs(
        "/api/v1/ha/site/start",
        "Power on the servers, apart from those in `except`, and start the resources that were stopped",
    ),
    read(
        "/api/v1/ha/service-nodes",
        "List the NIDs that clients try for each target, and the NIDs of each host",
        &[],
    ),
    read(
        "/api/v1/ha/devices",
        "List the block devices of each host, with their on-disk signatures",
        &[("signatures", "boolean")],
    ),
    read(
        "/api/v1/ha/file-systems",
        "List configured, drafted and unconfigured but mounted file systems; with `warnings`, also \
             the hosts that did not respond",
        &[("warnings", "boolean")],
    ),
    read("/api/v1/ha/file-systems/{name}", "Get one file system", &[]),
    read(
        "/api/v1/ha/file-systems/{name}/draft",
        "Generate a draft configuration for a file system, `from` the free devices of `hosts` or \
             from the mounted targets; `zfs_devices` puts the free devices into pools of the given `layout`",
        &[("from", "devices zfs_devices mounted"), ("hosts", "string"), ("layout", "string")],
    ),
    command("/api/v1/ha/groups/{id}/manage", "Probe a group again and resume managing it"),
    command("/api/v1/ha/groups/{id}/unmanage", "Stop managing a group, without stopping its resources"),
    command("/api/v1/ha/groups/{id}/move", "Move a group to the host in `to`, or to the best other host"),
    command("/api/v1/ha/groups/{id}/start", "Start a group"),
    command("/api/v1/ha/groups/{id}/stop", "Stop a group and keep it stopped"),
    command("/api/v1/ha/groups/{id}/clear", "Clear the failures of a group and try to start it again"),
    command(
        "/api/v1/ha/groups/{id}/maintenance",
        "Suspend the management of a group for the given number of `seconds`",
    ),
    command("/api/v1/ha/hosts/{id}/activate", "Allow a host to run groups again"),
    command("/api/v1/ha/hosts/{id}/deactivate", "Move all groups off a host and place no groups on it"),
    command("/api/v1/ha/hosts/{id}/leave", "Stop all resources on a host so that other hosts take them over"),
    command("/api/v1/ha/hosts/{id}/failback", "Move the groups that have this home host back to it"),
    command("/api/v1/ha/hosts/{id}/fence", "Power a host off and start its groups elsewhere"),
    command("/api/v1/ha/hosts/{id}/reset", "Allow automatic fencing of a host again"),
    command(
        "/api/v1/ha/hosts/{id}/power",
        "Power a host `on` or `off`, or query its fence devices for the power `status`",
    ),
    command(
        "/api/v1/ha/hosts/{id}/confirm_off",
        "Declare that a host is powered off; the operator is responsible for having verified this",
    ),
    command("/api/v1/ha/hosts/{id}/clear", "Clear the failures recorded on a host"),
    command(
        "/api/v1/ha/hosts/{id}/maintenance",
        "Suspend the management of a host's groups for the given number of `seconds`",
    ),
    act(
        "/api/v1/ha/hosts/{id}/storage",
        "Run a storage plugin's action on a component; `secrets` are neither stored nor shown",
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
    command("/api/v1/ha/start", "Start a group, or a resource and its dependencies"),
    command("/api/v1/ha/stop", "Stop a group, or a resource and its dependents"),
    command("/api/v1/ha/clear", "Clear all recorded failures, or only those of `target`"),
    command(
        "/api/v1/ha/maintenance",
        "Suspend the management of the cluster, or of `target`, for the given number of `seconds`",
    ),
    command(
        "/api/v1/ha/takeover",
        "Make this manager replace the manager that currently controls the agents",
    ),
    command("/api/v1/ha/clear_events", "Clear the list of events"),
    command(
        "/api/v1/ha/reload",
        "Reload the configuration; with `force`, even from files that are not based on the one in force",
    ),
    read("/api/v1/ha/config", "Get the configuration in force, without secrets", &[]),
    read("/api/v1/ha/config/diff", "Compare this manager's files with the configuration in force", &[]),
    read("/api/v1/ha/config/history", "List the versions of the configuration, oldest first", &[]),
    act(
        "/api/v1/ha/config/pull",
        "Update this manager's files to the configuration in force (Unix socket only)",
        &[("version", "integer"), ("reason", "string"), ("dry_run", "boolean")],
    ),
    command(
        "/api/v1/ha/etcd/detach",
        "Continue without etcd, using this manager's local copy of the state (Unix socket only)",
    ),
    command(
        "/api/v1/ha/etcd/attach",
        "Write this manager's state back to etcd and use etcd again (Unix socket only)",
    ),
    read(
        "/api/v1/ha/file-systems/{name}/parameters",
        "List Lustre parameters (all, or only `name`) with their values on the MGS and on the \
             servers, and any differences",
        &[("name", "string")],
    ),
    act(
        "/api/v1/ha/file-systems/{name}/parameters",
        "Set the parameter `name` to `value`, or unset it if `value` is null",
        &[
            ("name", "string"),
            ("value", "string"),
            ("force", "boolean"),
            ("reason", "string"),
            ("dry_run", "boolean"),
        ],
    )
    .accepted(),
    read("/api/v1/openapi.json", "Get this OpenAPI document", &[]),
    read("/status", "Get the status (HALO-compatible)", &[]),
    act(
        "/resources/{root}",
        "Manage or unmanage a group (HALO-compatible)",
        &[("managed", "boolean"), ("comment", "string")],
    )
    .with_method("patch"),
    act(
        "/hosts/{id}",
        "Run a host command (HALO-compatible)",
        &[
            ("command", "failback fence activate deactivate reset"),
            ("force", "boolean"),
            ("comment", "string"),
        ],
    ),
    act("/clear_events", "Clear the list of events (HALO-compatible)", &[]),
    read("/metrics", "Get metrics in the Prometheus text format", &[]),
];

/// `GET /api/v1/openapi.json`
pub(super) async fn document() -> Json<Value> {
    let mut document = build("coordinatool, high availability", OPERATIONS);
    document.0["components"]["schemas"]["Alert"] = alert_schema();
    document
}

/// Returns the JSON schema of an alert. Only the values of `kind` are derived from the types.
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
            "id": {"type": "string", "description": "Identifies the alert for as long as it lasts"},
            "level": {"type": "string", "enum": ["critical", "warning", "info"]},
            "subject": {"type": "string", "description": "Like `object`, but empty for the cluster"},
            "started_ms": {"type": "integer", "description": "Milliseconds since the Unix epoch"},
            "suggested_action": {"type": ["object", "null"], "description": "The fields of `command`"},
            "severity": {"type": "string", "enum": ["critical", "warning"]},
            "object": {"type": "string"},
            "text": {
                "type": "string",
                "description": "A human-readable description; it can change in any version",
            },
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
        let manual = include_str!("../../../../docs/reference/api.md");
        for kind in super::AlertKind::ALL {
            assert!(listed.contains(&kind.as_str().into()), "{kind:?}");
            assert!(manual.contains(&format!("| `{}` |", kind.as_str())), "{kind:?}");
        }
    }

    /// Building the document also asserts that no operation is described twice.
    #[tokio::test]
    async fn there_is_a_document() {
        let paths = super::document().await.0["paths"].take();
        assert!(paths["/resources/{root}"]["patch"].is_object() && paths["/api/v1/ha/{id}"].is_null());
    }
}
