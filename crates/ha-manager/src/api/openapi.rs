//! The OpenAPI document of the HA manager.

use axum::Json;
use coordinatool_ha_api::command::Accepted;
use coordinatool_ha_api::detailed_status::DetailedStatus;
use coordinatool_ha_api::events::DetailedEvent;
use coordinatool_ha_api::file_system::Draft;
use coordinatool_ha_api::file_system::device::Surveys;
use coordinatool_ha_api::file_system::parameters::ParametersStatus;
use coordinatool_ha_api::file_system::status::FileSystemStatus;
use coordinatool_ha_api::jobs::detailed_status::DetailedJobsStatus;
use coordinatool_ha_api::status::CommandStatus;
use coordinatool_ha_model::config::replication::{FilesDifference, History, InForce};
use coordinatool_ha_model::file_system::service_nodes::ServiceNodes;
use coordinatool_http::document::{Operation, act, document as build, read};
use coordinatool_http::revision::Revised;
use serde_json::Value;

use super::inventory::FileSystemList;
use super::jobs::StepOutput;
use super::{commands, config, halo, job_commands, parameters, storage};
use crate::reload::Reloaded;

/// Describes an operator's command, which runs in the background.
const fn command(path: &'static str, summary: &'static str) -> Operation {
    act(path, summary).takes::<commands::Body>().returns::<Accepted>().accepted()
}

/// Describes a command that runs as jobs.
const fn jobs(path: &'static str, summary: &'static str) -> Operation {
    command(path, summary).takes::<job_commands::Body>()
}

const OPERATIONS: &[Operation] = &[
    read(
        "/api/v1/ha/status",
        "Get the current status of the cluster",
        &[("revision", "integer"), ("wait", "integer")],
    )
    .returns::<Revised<DetailedStatus>>(),
    read(
        "/api/v1/ha/events",
        "List events, oldest first",
        &[("object", "string"), ("since", "integer"), ("limit", "integer")],
    )
    .returns::<Vec<DetailedEvent>>(),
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
    )
    .returns::<CommandStatus>(),
    read("/api/v1/ha/commands/{id}/jobs", "Get a command with its jobs and their steps", &[])
        .returns::<DetailedJobsStatus>(),
    read(
        "/api/v1/ha/commands/{id}/steps/{number}/output",
        "Get the output of a step from the server that ran it",
        &[],
    )
    .returns::<StepOutput>(),
    command("/api/v1/ha/commands/{id}/pause", "Pause a command, so that it starts no new steps"),
    command("/api/v1/ha/commands/{id}/resume", "Resume a paused command"),
    command("/api/v1/ha/commands/{id}/cancel", "Cancel a command and kill its running steps"),
    command("/api/v1/ha/commands/{id}/retry", "Retry the failed or cancelled jobs of a command"),
    jobs(
        "/api/v1/ha/file-systems/{name}/create",
        "Reload the configuration and create a file system; with `disks` (objects with `serial`, `role` and \
         `home`), first write the file system's configuration file in ha.d",
    ),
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
    )
    .returns::<ServiceNodes>(),
    read(
        "/api/v1/ha/devices",
        "List the block devices of each host, with their on-disk signatures",
        &[("signatures", "boolean")],
    )
    .returns::<Surveys>(),
    read(
        "/api/v1/ha/file-systems",
        "List the file systems that are configured, drafted or mounted; with `warnings`, also list the \
         hosts that did not respond",
        &[("warnings", "boolean")],
    )
    .returns::<FileSystemList>(),
    read("/api/v1/ha/file-systems/{name}", "Get one file system", &[]).returns::<FileSystemStatus>(),
    read(
        "/api/v1/ha/file-systems/{name}/draft",
        "Generate a draft configuration for a file system. `from` selects the source: `devices` uses the \
         free devices of `hosts`, `zfs_devices` puts these devices into ZFS pools of the given `layout`, \
         and `mounted` uses the mounted targets",
        &[("from", "devices zfs_devices mounted"), ("hosts", "string"), ("layout", "string")],
    )
    .returns::<Draft>(),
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
    command("/api/v1/ha/hosts/{id}/failback", "Move all groups whose home is this host back to it"),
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
    command(
        "/api/v1/ha/hosts/{id}/storage",
        "Run a storage plugin's action on a component; `secrets` are neither stored nor shown",
    )
    .takes::<storage::Body>(),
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
        "Reload the configuration; with `force`, even if the files would undo newer changes to the \
         configuration",
    )
    .returns::<Reloaded>(),
    read("/api/v1/ha/config", "Get the configuration in force, without secrets", &[]).returns::<InForce>(),
    read("/api/v1/ha/config/diff", "Compare this manager's files with the configuration in force", &[])
        .returns::<FilesDifference>(),
    read("/api/v1/ha/config/history", "List the versions of the configuration, oldest first", &[])
        .returns::<History>(),
    act(
        "/api/v1/ha/config/pull",
        "Update this manager's files to the configuration in force (Unix socket only)",
    )
    .takes::<config::PullBody>()
    .returns::<Accepted>(),
    command(
        "/api/v1/ha/etcd/detach",
        "Continue without etcd, using this manager's local copy of the state (Unix socket only)",
    ),
    command(
        "/api/v1/ha/etcd/attach",
        "Undo a detach: write this manager's state to etcd, and use etcd again (Unix socket only)",
    ),
    read(
        "/api/v1/ha/file-systems/{name}/parameters",
        "List Lustre parameters (all, or only `name`) with their values on the MGS and on the \
             servers, and any differences",
        &[("name", "string")],
    )
    .returns::<ParametersStatus>(),
    command(
        "/api/v1/ha/file-systems/{name}/parameters",
        "Set the parameter `name` to `value`, or unset it if `value` is null",
    )
    .takes::<parameters::Body>(),
    read("/api/v1/openapi.json", "Get this OpenAPI document", &[]),
    read("/status", "Get the status (HALO-compatible)", &[]),
    act("/resources/{root}", "Manage or unmanage a group (HALO-compatible)")
        .takes::<halo::Managed>()
        .with_method("patch"),
    act("/hosts/{id}", "Run a host command (HALO-compatible)").takes::<halo::HostCommand>(),
    act("/clear_events", "Clear the list of events (HALO-compatible)"),
    read("/metrics", "Get metrics in the Prometheus text format", &[]),
];

/// `GET /api/v1/openapi.json`
pub(super) async fn document() -> Json<Value> {
    build("coordinatool, high availability", OPERATIONS)
}

#[cfg(test)]
mod tests {
    use coordinatool_ha_api::status::AlertKind;
    use serde_json::json;

    #[tokio::test]
    async fn every_alert_kind_is_documented() {
        let document = super::document().await.0;
        let listed =
            document["components"]["schemas"]["Alert"]["properties"]["kind"]["enum"].as_array().unwrap();
        let manual = include_str!("../../../../docs/reference/api.md");
        for kind in AlertKind::ALL {
            assert!(listed.contains(&kind.name().into()), "{kind:?}");
            assert!(manual.contains(&format!("| `{}` |", kind.name())), "{kind:?}");
        }
    }

    #[tokio::test]
    async fn every_json_response_has_a_schema() {
        let document = super::document().await.0;
        for (path, methods) in document["paths"].as_object().unwrap() {
            if !path.starts_with("/api/v1/ha/") || path.ends_with("/stream") {
                continue;
            }
            for (method, operation) in methods.as_object().unwrap() {
                let schema = &operation["responses"]["200"]["content"]["application/json"]["schema"];
                assert!(schema.is_object(), "{method} {path}");
            }
        }
    }

    #[tokio::test]
    async fn the_value_of_a_parameter_is_required_and_may_be_null() {
        let document = super::document().await.0;
        let operation = &document["paths"]["/api/v1/ha/file-systems/{name}/parameters"]["post"];
        let body = &operation["requestBody"]["content"]["application/json"]["schema"];
        assert_eq!(body["required"], json!(["name", "value"]));
        assert_eq!(body["properties"]["value"]["type"], json!(["string", "null"]));
    }

    /// Building the document also asserts that no operation is described twice.
    #[tokio::test]
    async fn there_is_a_document() {
        let paths = super::document().await.0["paths"].take();
        assert!(paths["/resources/{root}"]["patch"].is_object() && paths["/api/v1/ha/{id}"].is_null());
    }
}
