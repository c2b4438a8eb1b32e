//! Describes for the operator how a reload would change the configuration.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use super::model::{
    Config, FenceAttempts, FenceDevice, FenceLevel, Group, Host, Parameter, Resource, Settings,
};
use super::read::format_duration;
use super::secrets::{PLACEHOLDER, may_be_secret};
use crate::file_system::zfs::pool::{NewPool, Zpool};
use crate::file_system::{FileSystem, Target};

/// Returns one line per change, such as `+ host oss3` or `~ group pool1: failover_hosts oss2 -> oss2, oss3`.
/// The values of secrets are never shown. The list is empty if the configurations are equivalent.
pub fn difference(old: &Config, new: &Config) -> Vec<String> {
    let mut lines = Vec::new();
    let changed = settings(&old.settings, &new.settings);
    lines.extend(changed.into_iter().map(|change| format!("~ cluster: {change}")));
    parts(&mut lines, "host", &old.hosts, &new.hosts, host, |host| {
        format!(" ({}, {})", host.listens(), fencing(&host.fencing))
    });
    parts(&mut lines, "resource", &old.resources, &new.resources, resource, |resource| {
        format!(" ({}, group {})", resource.spec.kind, resource.group)
    });
    parts(&mut lines, "group", &old.groups, &new.groups, group, |group| format!(" ({})", places(group)));
    parts(&mut lines, "file system", &old.file_systems, &new.file_systems, file_system, |system| {
        format!(" ({} targets, MGS on {})", system.targets.len(), system.mgs.name)
    });
    parts(&mut lines, "zpool", &zpools_by_name(old), &zpools_by_name(new), zpool, |pool| {
        format!(" ({} vdevs)", pool.vdevs.len())
    });
    if old.notify != new.notify {
        lines.push("~ notify: receivers or their settings changed".to_owned());
    }
    lines
}

fn parts<K: Ord + Display, V: PartialEq>(
    lines: &mut Vec<String>,
    object_type: &str,
    old: &BTreeMap<K, Arc<V>>,
    new: &BTreeMap<K, Arc<V>>,
    changes: impl Fn(&V, &V) -> Vec<String>,
    about: impl Fn(&V) -> String,
) {
    for id in old.keys().filter(|id| !new.contains_key(id)) {
        lines.push(format!("- {object_type} {id}"));
    }
    for (id, new) in new {
        match old.get(id) {
            None => lines.push(format!("+ {object_type} {id}{}", about(new))),
            Some(old) => {
                lines.extend(
                    changes(old, new).into_iter().map(|change| format!("~ {object_type} {id}: {change}")),
                );
            }
        }
    }
}

fn change(changes: &mut Vec<String>, name: &str, old: impl Display, new: impl Display) {
    let old = old.to_string();
    let new = new.to_string();
    if old != new {
        let or_nothing = |text: String| if text.is_empty() { "(nothing)".to_owned() } else { text };
        changes.push(format!("{name} {} -> {}", or_nothing(old), or_nothing(new)));
    }
}

fn time(time: Option<Duration>) -> String {
    time.map_or("(default)".to_owned(), format_duration)
}

fn settings(old: &Settings, new: &Settings) -> Vec<String> {
    let Settings {
        cluster,
        manage,
        heartbeat_interval,
        detection_time,
        fresh_time,
        agent_grace,
        startup_fencing,
        fence_attempts,
        power_on_after_fence,
        fence_monitor_interval,
        monitor_interval,
        unfinished_limit,
        proof_age,
        monitor_failures,
        shutdown_wait,
        lustre_order,
        check_service_nodes,
        failback_after,
        leave_after,
        blast_radius_percent,
        web,
        barred,
        etcd,
        etcd_user,
    } = old;
    let mut all = Vec::new();
    let manages =
        |manage: Option<bool>| manage.map_or("(command line)".to_owned(), |manage| manage.to_string());
    let attempts = |attempts: FenceAttempts| match attempts {
        FenceAttempts::OnceUntilReset => "once".to_owned(),
        FenceAttempts::Within { count, window } => format!("{count} in {}", format_duration(window)),
    };
    change(&mut all, "name", cluster, &new.cluster);
    change(&mut all, "manage", manages(*manage), manages(new.manage));
    change(
        &mut all,
        "heartbeat_interval",
        format_duration(*heartbeat_interval),
        format_duration(new.heartbeat_interval),
    );
    change(&mut all, "detection_time", format_duration(*detection_time), format_duration(new.detection_time));
    change(&mut all, "fresh_time", format_duration(*fresh_time), format_duration(new.fresh_time));
    change(&mut all, "agent_grace", format_duration(*agent_grace), format_duration(new.agent_grace));
    change(&mut all, "startup_fencing", startup_fencing, new.startup_fencing);
    change(&mut all, "fence_attempts", attempts(*fence_attempts), attempts(new.fence_attempts));
    change(&mut all, "power_on_after_fence", power_on_after_fence, new.power_on_after_fence);
    change(
        &mut all,
        "fence_monitor_interval",
        format_duration(*fence_monitor_interval),
        format_duration(new.fence_monitor_interval),
    );
    change(
        &mut all,
        "monitor_interval",
        format_duration(*monitor_interval),
        format_duration(new.monitor_interval),
    );
    change(
        &mut all,
        "unfinished_limit",
        format_duration(*unfinished_limit),
        format_duration(new.unfinished_limit),
    );
    change(&mut all, "proof_age", format_duration(*proof_age), format_duration(new.proof_age));
    change(&mut all, "monitor failures", monitor_failures, new.monitor_failures);
    change(&mut all, "shutdown_wait", format_duration(*shutdown_wait), format_duration(new.shutdown_wait));
    change(&mut all, "lustre_order", lustre_order, new.lustre_order);
    change(&mut all, "check_service_nodes", check_service_nodes, new.check_service_nodes);
    change(&mut all, "failback_after", format_duration(*failback_after), format_duration(new.failback_after));
    change(&mut all, "leave_after", format_duration(*leave_after), format_duration(new.leave_after));
    change(&mut all, "blast_radius", blast_radius_percent, new.blast_radius_percent);
    change(&mut all, "web", web, new.web);
    change(&mut all, "barred", list(barred), list(&new.barred));
    if *etcd != new.etcd {
        all.push("etcd settings changed".to_owned());
    }
    if *etcd_user != new.etcd_user {
        all.push("etcd user changed; each manager reads it from its own file when it starts".to_owned());
    }
    all
}

fn fencing(levels: &[FenceLevel]) -> String {
    let level = |level: &FenceLevel| {
        let names: Vec<&str> = level.devices.iter().map(|device| device.name.as_str()).collect();
        names.join(" and ")
    };
    match levels {
        [] => "no fencing".to_owned(),
        levels => levels.iter().map(level).collect::<Vec<_>>().join(", then "),
    }
}

fn host(old: &Host, new: &Host) -> Vec<String> {
    let mut all = Vec::new();
    change(&mut all, "address", old.listens(), new.listens());
    change(&mut all, "self_protection", time(old.self_protection), time(new.self_protection));
    let names = (fencing(&old.fencing), fencing(&new.fencing));
    if names.0 != names.1 {
        change(&mut all, "fencing", names.0, names.1);
        return all;
    }
    let devices = |host: &Host| -> Vec<Arc<FenceDevice>> {
        host.fencing.iter().flat_map(|level| level.devices.clone()).collect()
    };
    for (old, new) in devices(old).iter().zip(&devices(new)) {
        let name = |key: &str| format!("{} {key}", new.name);
        change(&mut all, &name("timeout"), format_duration(old.timeout), format_duration(new.timeout));
        change(&mut all, &name("delay"), format_duration(old.delay), format_duration(new.delay));
        change(&mut all, &name("attempts"), old.attempts, new.attempts);
        values(&mut all, &new.name, &old.parameters, &new.parameters, shown_fence_parameter);
    }
    all
}

fn shown_fence_parameter(name: &str, parameter: &Parameter) -> String {
    match parameter {
        Parameter::Plain(text) => shown_text(name, text),
        Parameter::Secret(_) => PLACEHOLDER.to_owned(),
        Parameter::File(file) => format!("(secret in {file})"),
    }
}

fn shown_text(name: &str, text: &str) -> String {
    if may_be_secret(name, text) { PLACEHOLDER.to_owned() } else { format!("{text:?}") }
}

/// Appends the changes between two maps. Values that differ but are displayed the same are secrets, and are
/// reported only as "changed".
fn values<V: PartialEq>(
    changes: &mut Vec<String>,
    of: &str,
    old: &BTreeMap<String, V>,
    new: &BTreeMap<String, V>,
    shown: impl Fn(&str, &V) -> String,
) {
    for name in old.keys().chain(new.keys()).collect::<BTreeSet<_>>() {
        let old = old.get(name);
        let new = new.get(name);
        if old == new {
            continue;
        }
        let text = |value: Option<&V>| value.map_or("(nothing)".to_owned(), |value| shown(name, value));
        let old = text(old);
        let new = text(new);
        changes.push(match old == new {
            true => format!("{of} {name} changed"),
            false => format!("{of} {name} {old} -> {new}"),
        });
    }
}

fn resource(old: &Resource, new: &Resource) -> Vec<String> {
    let mut all = Vec::new();
    change(&mut all, "kind", &old.spec.kind, &new.spec.kind);
    values(
        &mut all,
        "parameter",
        &old.definition().parameters,
        &new.definition().parameters,
        |name, text| shown_text(name, text),
    );
    change(&mut all, "group", &old.group, &new.group);
    let parent = |resource: &Resource| resource.parent.as_ref().map(ToString::to_string).unwrap_or_default();
    change(&mut all, "depends on", parent(old), parent(new));
    change(&mut all, "after", list(&old.after), list(&new.after));
    change(&mut all, "start timeout", time(old.start_timeout), time(new.start_timeout));
    change(&mut all, "stop timeout", time(old.stop_timeout), time(new.stop_timeout));
    change(&mut all, "monitor timeout", time(old.monitor_timeout), time(new.monitor_timeout));
    change(&mut all, "monitor interval", time(old.monitor_interval), time(new.monitor_interval));
    change(&mut all, "monitor depth", old.monitor_depth, new.monitor_depth);
    let failures = |resource: &Resource| {
        resource.monitor_failures.map_or("(default)".to_owned(), |failures| failures.to_string())
    };
    change(&mut all, "monitor failures", failures(old), failures(new));
    change(&mut all, "retries", old.failures.retries, new.failures.retries);
    let threshold = |resource: &Resource| {
        resource.failures.threshold.map_or("never".to_owned(), |threshold| threshold.to_string())
    };
    change(&mut all, "threshold", threshold(old), threshold(new));
    change(&mut all, "window", format_duration(old.failures.window), format_duration(new.failures.window));
    all
}

fn list(items: impl IntoIterator<Item: Display>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}

fn places(group: &Group) -> String {
    if group.rules.floats {
        format!("on any of {} hosts", group.hosts().count())
    } else if group.failover.is_empty() {
        format!("on {}", group.home)
    } else {
        format!("on {}, failover to {}", group.home, list(&group.failover))
    }
}

fn group(old: &Group, new: &Group) -> Vec<String> {
    let mut all = Vec::new();
    change(&mut all, "home_host", &old.home, &new.home);
    change(&mut all, "failover_hosts", list(&old.failover), list(&new.failover));
    change(&mut all, "prefers", list(&old.prefers), list(&new.prefers));
    change(&mut all, "auto_failback", old.auto_failback, new.auto_failback);
    change(&mut all, "runs on any of its hosts", old.rules.floats, new.rules.floats);
    let old = &old.rules;
    let new = &new.rules;
    change(&mut all, "apart_from", list(&old.apart_from), list(&new.apart_from));
    change(&mut all, "together_with", list(&old.together_with), list(&new.together_with));
    change(&mut all, "level", list(&old.level), list(&new.level));
    if old.test != new.test {
        all.push("test changed".to_owned());
    }
    all
}

/// Lists the changes of a file system. Changes of hosts, devices and mount points are listed under the
/// resources and groups.
fn zpools_by_name(config: &Config) -> BTreeMap<String, Arc<Zpool>> {
    config.zpools().map(|pool| (pool.name.clone(), Arc::new(pool))).collect()
}

fn zpool(old: &Zpool, new: &Zpool) -> Vec<String> {
    let layout = |pool| list(NewPool::of(pool).map(|pool| pool.layout.join(" ")));
    let serials =
        |pool: &Zpool| list(pool.vdevs.iter().flat_map(|vdev| &vdev.disks).map(|disk| &disk.serial));

    let mut all = Vec::new();
    change(&mut all, "layout", layout(old), layout(new));
    change(&mut all, "serials", serials(old), serials(new));
    all
}

fn file_system(old: &FileSystem, new: &FileSystem) -> Vec<String> {
    let mut all = Vec::new();
    change(&mut all, "MGS on", &old.mgs.name, &new.mgs.name);
    let hsm = |system: &FileSystem| {
        let hsm = system.hsm.as_ref();
        list(hsm.map(|hsm| format!("{} (hsm_wait {})", list(&hsm.daemons), format_duration(hsm.wait))))
    };
    change(&mut all, "hsm", hsm(old), hsm(new));
    for host in old.nids.keys().chain(new.nids.keys()).collect::<BTreeSet<_>>() {
        let nids = |system: &FileSystem| list(system.nids.get(host).into_iter().flatten());
        change(&mut all, &format!("NIDs of {host}"), nids(old), nids(new));
    }
    let mut gone: BTreeMap<&str, &Target> = old.targets.iter().map(|old| (old.name.as_str(), old)).collect();
    for new in &new.targets {
        let Some(old) = gone.remove(new.name.as_str()) else {
            all.push(format!("target {} is added", new.name));
            continue;
        };
        let name = |key: &str| format!("{} {key}", new.name);
        let options = |target: &Target| list(target.format.iter().flatten());
        change(&mut all, &name("resource"), &old.resource, &new.resource);
        change(&mut all, &name("serial"), list(&old.serial), list(&new.serial));
        change(&mut all, &name("format"), old.format.is_some(), new.format.is_some());
        change(&mut all, &name("format_options"), options(old), options(new));
    }
    all.extend(gone.keys().map(|name| format!("target {name} is removed")));
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::load;

    const OLD: &str = "\
hosts:
- {hostname: a, fencing: [{agent: fence_ipmilan, parameters: {ip: a-bmc, password: old}}]}
- {hostname: b}
resources:
- {name: r, kind: x/y, parameters: {n: 1, passwd: old}, dependents: [s]}
- {name: s, kind: x/y, parameters: {n: 2}}
resource_groups: [{root: r, home_host: a, failover_hosts: [b]}]
";

    fn lines(changes: &[(&str, &str)]) -> Vec<String> {
        let text = changes.iter().fold(OLD.to_owned(), |text, (old, new)| text.replacen(old, new, 1));
        let load = |text: &str| load(text, "f").unwrap_or_else(|problems| panic!("{problems:?}")).config;
        let found = difference(&load(OLD), &load(&text));
        assert!(!found.iter().any(|line| line.contains("\"old\"") || line.contains("\"new\"")), "{found:?}");
        found
    }

    #[test]
    fn only_changes_are_listed_and_secrets_are_hidden() {
        assert!(lines(&[]).is_empty());
        let one: &[(&str, &str, &str)] = &[
            ("hosts:", "cluster: {detection_time: 10}\nhosts:", "~ cluster: detection_time 8s -> 10s"),
            (
                "hosts:",
                "cluster: {fence_attempts: {count: 3, window: 1h}}\nhosts:",
                "~ cluster: fence_attempts once -> 3 in 1h",
            ),
            ("resources:", "- {hostname: c}\nresources:", "+ host c (c:8000, no fencing)"),
            ("hostname: b", "hostname: b, address: '::1'", "~ host b: address b:8000 -> [::1]:8000"),
            ("password: old", "password: new", "~ host a: fence_ipmilan(a-bmc) password changed"),
            (
                "password: old",
                "password: old, hexadecimal_kg: ff",
                "~ host a: fence_ipmilan(a-bmc) hexadecimal_kg (nothing) -> (secret)",
            ),
            ("ip: a-bmc", "ip: x", "~ host a: fencing fence_ipmilan(a-bmc) -> fence_ipmilan(x)"),
            ("passwd: old", "passwd: new", "~ resource r: parameter passwd changed"),
            ("n: 1", "n: 3", "~ resource r: parameter n \"1\" -> \"3\""),
            ("failover_hosts: [b]", "failover_hosts: []", "~ group r: failover_hosts b -> (nothing)"),
            ("[b]", "[b], auto_failback: yes", "~ group r: auto_failback false -> true"),
        ];
        for (old, new, line) in one {
            assert_eq!(lines(&[(old, new)]), [*line], "{new}");
        }
        let moved = lines(&[(", dependents: [s]", ""), ("[b]}]", "[b]}, {root: s, home_host: b}]")]);
        let expected =
            ["~ resource s: group r -> s", "~ resource s: depends on r -> (nothing)", "+ group s (on b)"];
        assert_eq!(moved, expected);
    }
}
