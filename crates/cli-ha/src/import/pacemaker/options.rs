//! Classifies cluster properties, meta attributes and node attributes (`lib/common/options.c`, Pacemaker
//! 3.0). A property or meta attribute that is not listed here is an error.
//!
//! An error in the report does not stop the translation. It means that the result lacks a resource or a
//! restriction of the input, and makes the import fail at its end.

use super::cluster::{Pairs, Primitive};
use super::values::{self, boolean};
use crate::import::report::Report;

/// Properties that record Pacemaker's state, or tune its membership, quorum, logging and throttling. The
/// manager needs no quorum of servers, and starts a resource only with proof that it runs nowhere else.
const IRRELEVANT_PROPERTIES: &[&str] = &[
    "batch-limit",
    "cluster-delay",
    "cluster-infrastructure",
    "cluster-ipc-limit",
    "cluster-recheck-interval",
    "concurrent-fencing",
    "crmd-finalization-timeout",
    "crmd-integration-timeout",
    "crmd-transition-delay",
    "dc-deadtime",
    "dc-version",
    "election-timeout",
    "enable-acl",
    "enable-startup-probes",
    "expected-quorum-votes",
    "fence-reaction",
    "fencing-reaction",
    "have-watchdog",
    "join-finalization-timeout",
    "join-integration-timeout",
    "last-lrm-refresh",
    "load-threshold",
    "migration-limit",
    "no-quorum-policy",
    "node-action-limit",
    "node-pending-timeout",
    "pe-error-series-max",
    "pe-input-series-max",
    "pe-warn-series-max",
    "priority-fencing-delay",
    "shutdown-escalation",
    "transition-delay",
    // These only modify other properties, which the import reports.
    "node-health-base",
    "node-health-green",
    "node-health-red",
    "node-health-yellow",
    "shutdown-lock-limit",
];

/// Properties for which the manager has its own behavior, with the key or command that controls it.
const REPLACED_PROPERTIES: &[(&str, &str)] = &[
    ("start-failure-is-fatal", "`failures`"),
    ("startup-fencing", "`startup_fencing`"),
    ("stonith-action", "`power_on_after_fence`"),
    ("stonith-max-attempts", "`fence_attempts`"),
    ("stop-orphan-actions", "`ctool ha reload`"),
    ("stop-orphan-resources", "`ctool ha reload`"),
];

const TRANSLATED_META: &[&str] = &[
    "clone-max",
    "failure-timeout",
    "globally-unique",
    "is-managed",
    "maintenance",
    "migration-threshold",
    "promotable",
    "resource-stickiness",
    "target-role",
];

/// Meta attributes that the import ignores. Each is a comment, or matters only for a feature that the import
/// already reports as unsupported.
const IRRELEVANT_META: &[&str] = &[
    "allow-unhealthy-nodes",
    "clone-node-max",
    "comment",
    "container-attribute-target",
    "description",
    "interleave",
    "master-max",
    "master-node-max",
    "promoted-max",
    "promoted-node-max",
];

/// Renames the properties of Pacemaker 3.0.2 to their older names.
pub(super) fn normalize_properties(properties: &mut Pairs) {
    for (new, old) in [
        ("cancel-removed-actions", "stop-orphan-actions"),
        ("fencing-action", "stonith-action"),
        ("fencing-enabled", "stonith-enabled"),
        ("fencing-max-attempts", "stonith-max-attempts"),
        ("fencing-timeout", "stonith-timeout"),
        ("fencing-watchdog-timeout", "stonith-watchdog-timeout"),
        ("stop-removed-resources", "stop-orphan-resources"),
    ] {
        if let Some(value) = properties.remove(new) {
            properties.insert(old.to_owned(), value);
        }
    }
}

/// Returns the settings of the `cluster` section, and reports unsupported properties.
pub(super) fn cluster_settings(properties: &Pairs, report: &mut Report) -> Vec<(&'static str, String)> {
    let mut settings = Vec::new();
    for (name, value) in properties {
        if name == "cluster-name" {
            if !value.is_empty() {
                settings.push(("name", value.clone()));
            }
        } else if name == "maintenance-mode" && boolean(value) == Some(true) {
            settings.push(("manage", "false".to_owned()));
            report.warn(format!("property {name}={value}: imported as `manage: false`"));
        } else if !is_harmless_property(name, value) {
            report_property(name, value, report);
        }
    }
    settings
}

/// Returns whether a property is irrelevant, is read by another part of the import, or has a value with which
/// Pacemaker behaves like the manager.
fn is_harmless_property(name: &str, value: &str) -> bool {
    match name {
        "stonith-timeout" => true,
        "symmetric-cluster" => boolean(value).is_some(),
        "stonith-enabled" => boolean(value) == Some(true),
        "maintenance-mode" | "stop-all-resources" | "shutdown-lock" => boolean(value) == Some(false),
        "placement-strategy" => value == "default",
        "node-health-strategy" => value == "none",
        "stonith-watchdog-timeout" => values::duration(value).is_some_and(|time| time.is_zero()),
        _ => IRRELEVANT_PROPERTIES.contains(&name),
    }
}

/// Reports a property that is not imported.
fn report_property(name: &str, value: &str, report: &mut Report) {
    let property = format!("property {name}={value}");

    // The manager has its own setting for these, or is stricter than Pacemaker, so a warning is enough.
    if let Some((_, key)) = REPLACED_PROPERTIES.iter().find(|(known, _)| *known == name) {
        return report.warn(format!("{property} is not imported; see {key}"));
    }
    if name == "stonith-enabled" && boolean(value) == Some(false) {
        return report.warn(format!(
            "{property} is ignored: the HA manager still requires that a lost host is fenced before its \
                 groups fail over"
        ));
    }

    // The other properties restrict the cluster, so losing them is an error.
    match name {
        "stonith-watchdog-timeout" => {
            report.error(format!("{property}: SBD is not supported; set `self_protection` or `fencing`"));
        }
        "stop-all-resources" => report.error(format!(
            "{property} is not supported; do not enable `manage` while the resources must stay stopped"
        )),
        "shutdown-lock" => report.error(format!(
            "{property} is not supported: the HA manager fails over the groups of a host that shuts down; \
             to delay that failover, set `shutdown_wait`"
        )),
        "placement-strategy" => report.error(format!(
            "{property} is not supported: hosts have no capacity limits; use `apart_from` or shorter \
             `failover_hosts`"
        )),
        "node-health-strategy" => report.error(format!(
            "{property} is not supported: node health attributes are not read; use `test`, or a clone with \
             `prefers`"
        )),
        _ => report.error_unsupported(&property),
    }
}

/// Reports the unsupported meta attributes of one object.
pub(super) fn report_unsupported_meta(object: &str, meta: &Pairs, report: &mut Report) {
    for (name, value) in meta.iter().filter(|(name, value)| !is_harmless_meta(name, value)) {
        let setting = format!("{object}: {name}={value}");
        match name.as_str() {
            // The resource still works without these.
            "allow-migrate" | "collocated" | "critical" | "ordered" | "priority" => {
                report.warn(format!("{setting} is not imported"));
            }
            "multiple-active" => report.warn(format!(
                "{setting} is not imported: the HA manager freezes a group that is active on two hosts, as \
                 Pacemaker does with multiple-active=block"
            )),

            // The resource may not work without the following settings, so losing one of them is an error.
            "requires" | "provides" if value == "unfencing" => {
                report.error(format!("{setting}: unfencing is not supported; use a power fence device"));
            }
            "notify" | "clone-min" => report.error(format!(
                "{setting} is not supported: the instances of a clone are independent; check that the \
                 resource agent works without this setting"
            )),
            "remote-node" => {
                report.error(format!(
                    "{setting}: guest nodes are not supported; add the guest to `hosts` by hand"
                ));
            }
            _ => report.error_unsupported(&format!("{object}: meta attribute {name}")),
        }
    }
}

/// Returns whether a meta attribute is irrelevant, is translated elsewhere, or has a value with which
/// Pacemaker behaves like the manager.
fn is_harmless_meta(name: &str, value: &str) -> bool {
    match name {
        // The manager always requires fencing before a failover.
        "requires" => matches!(value, "nothing" | "quorum" | "fencing"),
        "multiple-active" => value == "block",
        "clone-min" | "priority" => value == "0",
        "allow-migrate" | "notify" => boolean(value) == Some(false),
        "collocated" | "critical" => boolean(value) == Some(true),
        _ => TRANSLATED_META.contains(&name) || IRRELEVANT_META.contains(&name),
    }
}

/// Returns whether an option that is false by default is set to anything else, even to an invalid value.
pub(super) fn is_switched_on(pairs: &Pairs, name: &str) -> bool {
    pairs.get(name).is_some_and(|value| boolean(value) != Some(false))
}

/// Returns whether an option that is true by default is set to anything else, even to an invalid value.
pub(super) fn is_switched_off(pairs: &Pairs, name: &str) -> bool {
    pairs.get(name).is_some_and(|value| boolean(value) != Some(true))
}

/// Reports a disabled or unmanaged resource.
///
/// These states cannot be set in advance: the manager stores them in its journal, not in the configuration,
/// and it rejects `stop`, `unmanage` and `deactivate` until `manage` is enabled.
pub(super) fn report_if_stopped_or_unmanaged(primitive: &Primitive, group: &str, report: &mut Report) {
    let id = &primitive.id;
    if let Some(role) = primitive.meta("target-role").filter(|role| !role.eq_ignore_ascii_case("started")) {
        report.error(format!(
            "resource {id}: target-role={role} cannot be set in the configuration; remove {id} until it \
             should run"
        ));
    }
    if is_switched_off(&primitive.meta, "is-managed") || is_switched_on(&primitive.meta, "maintenance") {
        report.error(format!(
            "resource {id}: the unmanaged state cannot be set in the configuration; remove group {group} \
             from the generated file until the HA manager should control it"
        ));
    }
}

/// Reports a node in standby or maintenance. Other node attributes only matter to rules and fencing levels.
pub(super) fn report_if_standby_or_maintenance(node: &str, attributes: &Pairs, report: &mut Report) {
    for (state, fix) in [
        ("standby", format!("remove {node} from the hosts of all groups")),
        ("maintenance", "finish the maintenance of the node".to_owned()),
    ] {
        if is_switched_on(attributes, state) {
            report.error(format!(
                "node {node}: {state} mode cannot be set in the configuration; {fix} before you enable \
                 `manage`"
            ));
        }
    }
}
