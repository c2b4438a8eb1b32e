//! Describes for the operator how a reload would change the configuration.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use coordinatool_alert::receiver::Parameter;
use coordinatool_base::duration::exact_short;

use super::model::{Config, FenceAttempts, FenceDevice, FenceLevel, Group, Host, Resource, Settings};
use super::secrets::{PLACEHOLDER, may_be_secret};
use crate::file_system::zfs::pool::{NewPool, Zpool};
use crate::file_system::{FileSystem, Target};

/// Returns one line per change, such as `+ host oss3` or `~ group pool1: failover_hosts oss2 -> oss2, oss3`.
/// The values of secrets are never shown. The list is empty if the configurations are equivalent.
pub fn difference(old: &Config, new: &Config) -> Vec<String> {
    let mut lines = Vec::new();
    let changed = setting_changes(&old.settings, &new.settings);
    lines.extend(changed.into_iter().map(|change| format!("~ cluster: {change}")));

    // In each call, the argument `..._changes` lists the changes of an existing object, and the closure
    // describes a new object.
    compare_objects(&mut lines, "host", &old.hosts, &new.hosts, host_changes, |host| {
        format!(" ({}, {})", host.listens(), describe_fencing(&host.fencing))
    });
    compare_objects(&mut lines, "resource", &old.resources, &new.resources, resource_changes, |resource| {
        format!(" ({}, group {})", resource.spec.kind, resource.group)
    });
    compare_objects(&mut lines, "group", &old.groups, &new.groups, group_changes, |group| {
        format!(" ({})", describe_hosts(group))
    });
    compare_objects(
        &mut lines,
        "file system",
        &old.file_systems,
        &new.file_systems,
        file_system_changes,
        |system| format!(" ({} targets, MGS on {})", system.targets.len(), system.mgs.name),
    );
    compare_objects(&mut lines, "zpool", &zpools_by_name(old), &zpools_by_name(new), zpool_changes, |pool| {
        format!(" ({} vdevs)", pool.vdevs.len())
    });

    if old.notify != new.notify {
        lines.push("~ notify: receivers or their settings changed".to_owned());
    }
    lines
}

/// Adds the lines for one kind of object. `about` describes an object that is new.
fn compare_objects<K: Ord + Display, V: PartialEq>(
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

/// The changes of one object, each as a phrase such as `port 8000 -> 8001`.
#[derive(Default)]
struct Changes(Vec<String>);

impl Changes {
    fn add(&mut self, change: String) {
        self.0.push(change);
    }

    fn into_lines(self) -> Vec<String> {
        self.0
    }

    /// Adds a change if the values are displayed differently.
    fn compare(&mut self, name: &str, old: impl Display, new: impl Display) {
        let old = old.to_string();
        let new = new.to_string();
        if old != new {
            self.0.push(format!("{name} {} -> {}", or_nothing(&old), or_nothing(&new)));
        }
    }

    fn compare_durations(&mut self, name: &str, old: Duration, new: Duration) {
        self.compare(name, exact_short(old), exact_short(new));
    }

    /// Compares the entries of two maps. Values that differ but are displayed the same are secrets, and are
    /// reported only as "changed".
    fn compare_maps<V: PartialEq>(
        &mut self,
        prefix: &str,
        old: &BTreeMap<String, V>,
        new: &BTreeMap<String, V>,
        display: impl Fn(&str, &V) -> String,
    ) {
        for name in old.keys().chain(new.keys()).collect::<BTreeSet<_>>() {
            let values = [old.get(name), new.get(name)];
            if values[0] == values[1] {
                continue;
            }

            let [old, new] =
                values.map(|value| value.map_or(NOTHING.to_owned(), |value| display(name, value)));
            if old == new {
                self.0.push(format!("{prefix} {name} changed"));
            } else {
                self.0.push(format!("{prefix} {name} {old} -> {new}"));
            }
        }
    }
}

const NOTHING: &str = "(nothing)";

fn or_nothing(text: &str) -> &str {
    if text.is_empty() { NOTHING } else { text }
}

/// Formats `value`, or returns `absent` if there is no value.
fn text_or(value: Option<impl Display>, absent: &str) -> String {
    value.map_or(absent.to_owned(), |value| value.to_string())
}

fn describe_fence_attempts(attempts: FenceAttempts) -> String {
    match attempts {
        FenceAttempts::OnceUntilReset => "once".to_owned(),
        FenceAttempts::Within { count, window } => format!("{count} in {}", exact_short(window)),
    }
}

fn time_or_default(time: Option<Duration>) -> String {
    time.map_or("(default)".to_owned(), exact_short)
}

/// Returns one line for each cluster setting that differs. The values of the etcd settings are not shown.
fn setting_changes(old: &Settings, new: &Settings) -> Vec<String> {
    // The pattern has no `..`, so that a new setting cannot be forgotten here.
    let Settings {
        cluster,
        manage,
        heartbeat_interval,
        detection_time,
        fresh_time,
        agent_grace,
        startup_fencing,
        fence_attempts: attempts,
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

    let mut changes = Changes::default();
    changes.compare("name", cluster, &new.cluster);
    changes.compare("manage", text_or(*manage, "(command line)"), text_or(new.manage, "(command line)"));
    changes.compare_durations("heartbeat_interval", *heartbeat_interval, new.heartbeat_interval);
    changes.compare_durations("detection_time", *detection_time, new.detection_time);
    changes.compare_durations("fresh_time", *fresh_time, new.fresh_time);
    changes.compare_durations("agent_grace", *agent_grace, new.agent_grace);
    changes.compare("startup_fencing", startup_fencing, new.startup_fencing);
    changes.compare(
        "fence_attempts",
        describe_fence_attempts(*attempts),
        describe_fence_attempts(new.fence_attempts),
    );
    changes.compare("power_on_after_fence", power_on_after_fence, new.power_on_after_fence);
    changes.compare_durations("fence_monitor_interval", *fence_monitor_interval, new.fence_monitor_interval);
    changes.compare_durations("monitor_interval", *monitor_interval, new.monitor_interval);
    changes.compare_durations("unfinished_limit", *unfinished_limit, new.unfinished_limit);
    changes.compare_durations("proof_age", *proof_age, new.proof_age);
    changes.compare("monitor failures", monitor_failures, new.monitor_failures);
    changes.compare_durations("shutdown_wait", *shutdown_wait, new.shutdown_wait);
    changes.compare("lustre_order", lustre_order, new.lustre_order);
    changes.compare("check_service_nodes", check_service_nodes, new.check_service_nodes);
    changes.compare_durations("failback_after", *failback_after, new.failback_after);
    changes.compare_durations("leave_after", *leave_after, new.leave_after);
    changes.compare("blast_radius", blast_radius_percent, new.blast_radius_percent);
    changes.compare("web", web, new.web);
    changes.compare("barred", list(barred), list(&new.barred));

    if *etcd != new.etcd {
        changes.add("etcd settings changed".to_owned());
    }
    if *etcd_user != new.etcd_user {
        changes.add(
            "etcd user changed; each manager reads this setting from its own configuration file, and only \
             at startup"
                .to_owned(),
        );
    }
    changes.into_lines()
}

fn describe_fencing(levels: &[FenceLevel]) -> String {
    if levels.is_empty() {
        return "no fencing".to_owned();
    }
    levels.iter().map(device_names).collect::<Vec<_>>().join(", then ")
}

fn device_names(level: &FenceLevel) -> String {
    level.devices.iter().map(|device| device.name.as_str()).collect::<Vec<_>>().join(" and ")
}

/// Returns one line for each change of a host. If its fence levels or devices have changed, the settings of
/// the individual devices are not compared.
fn host_changes(old: &Host, new: &Host) -> Vec<String> {
    let mut changes = Changes::default();
    changes.compare("address", old.listens(), new.listens());
    changes.compare(
        "self_protection",
        time_or_default(old.self_protection),
        time_or_default(new.self_protection),
    );

    // The settings of the fence devices can be compared one by one only if the old and the new configuration
    // list the same devices.
    let old_fencing = describe_fencing(&old.fencing);
    let new_fencing = describe_fencing(&new.fencing);
    if old_fencing != new_fencing {
        changes.compare("fencing", old_fencing, new_fencing);
        return changes.into_lines();
    }

    for (old, new) in fence_devices(old).zip(fence_devices(new)) {
        let device = &new.name;
        changes.compare_durations(&format!("{device} timeout"), old.timeout, new.timeout);
        changes.compare_durations(&format!("{device} delay"), old.delay, new.delay);
        changes.compare(&format!("{device} attempts"), old.attempts, new.attempts);
        changes.compare_maps(device, &old.parameters, &new.parameters, shown_fence_parameter);
    }
    changes.into_lines()
}

fn fence_devices(host: &Host) -> impl Iterator<Item = &Arc<FenceDevice>> {
    host.fencing.iter().flat_map(|level| &level.devices)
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

/// Returns one line for each change of a resource. The list of its dependents is not compared. An added or
/// removed dependent appears among the changes of that dependent, as `depends on`.
fn resource_changes(old: &Resource, new: &Resource) -> Vec<String> {
    let mut changes = Changes::default();
    changes.compare("kind", &old.spec.kind, &new.spec.kind);

    // `definition` leaves out the parameter with the layout of a pool, because pools are compared separately.
    // `shown_text` hides secrets.
    changes.compare_maps(
        "parameter",
        &old.definition().parameters,
        &new.definition().parameters,
        |name, text| shown_text(name, text),
    );

    changes.compare("group", &old.group, &new.group);
    changes.compare("depends on", list(&old.parent), list(&new.parent));
    changes.compare("after", list(&old.after), list(&new.after));

    changes.compare("start timeout", time_or_default(old.start_timeout), time_or_default(new.start_timeout));
    changes.compare("stop timeout", time_or_default(old.stop_timeout), time_or_default(new.stop_timeout));
    changes.compare(
        "monitor timeout",
        time_or_default(old.monitor_timeout),
        time_or_default(new.monitor_timeout),
    );
    changes.compare(
        "monitor interval",
        time_or_default(old.monitor_interval),
        time_or_default(new.monitor_interval),
    );
    changes.compare("monitor depth", old.monitor_depth, new.monitor_depth);
    changes.compare(
        "monitor failures",
        text_or(old.monitor_failures, "(default)"),
        text_or(new.monitor_failures, "(default)"),
    );

    let (old, new) = (old.failures, new.failures);
    changes.compare("retries", old.retries, new.retries);
    changes.compare("threshold", text_or(old.threshold, "never"), text_or(new.threshold, "never"));
    changes.compare_durations("window", old.window, new.window);
    changes.into_lines()
}

fn list(items: impl IntoIterator<Item: Display>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}

fn describe_hosts(group: &Group) -> String {
    if group.rules.floats {
        format!("on any of {} hosts", group.hosts().count())
    } else if group.failover.is_empty() {
        format!("on {}", group.home)
    } else {
        format!("on {}, failover to {}", group.home, list(&group.failover))
    }
}

fn group_changes(old: &Group, new: &Group) -> Vec<String> {
    let mut changes = Changes::default();
    changes.compare("home_host", &old.home, &new.home);
    changes.compare("failover_hosts", list(&old.failover), list(&new.failover));
    changes.compare("prefers", list(&old.prefers), list(&new.prefers));
    changes.compare("auto_failback", old.auto_failback, new.auto_failback);

    let (old, new) = (&old.rules, &new.rules);
    changes.compare("runs on any of its hosts", old.floats, new.floats);
    changes.compare("apart_from", list(&old.apart_from), list(&new.apart_from));
    changes.compare("together_with", list(&old.together_with), list(&new.together_with));
    changes.compare("level", list(&old.level), list(&new.level));
    if old.test != new.test {
        changes.add("test changed".to_owned());
    }
    changes.into_lines()
}

fn zpools_by_name(config: &Config) -> BTreeMap<String, Arc<Zpool>> {
    config.zpools().map(|pool| (pool.name.clone(), Arc::new(pool))).collect()
}

fn zpool_changes(old: &Zpool, new: &Zpool) -> Vec<String> {
    let mut changes = Changes::default();
    changes.compare("layout", pool_layout(old), pool_layout(new));
    changes.compare("serials", pool_serials(old), pool_serials(new));
    changes.into_lines()
}

fn pool_layout(pool: &Zpool) -> String {
    list(NewPool::of(pool).map(|pool| pool.layout.join(" ")))
}

fn pool_serials(pool: &Zpool) -> String {
    list(pool.vdevs.iter().flat_map(|vdev| &vdev.disks).map(|disk| &disk.serial))
}

/// Lists the changes of a file system. Changes of hosts, devices and mount points are listed under the
/// resources and groups.
fn file_system_changes(old: &FileSystem, new: &FileSystem) -> Vec<String> {
    let mut changes = Changes::default();
    changes.compare("MGS on", &old.mgs.name, &new.mgs.name);
    changes.compare("hsm", describe_hsm(old), describe_hsm(new));
    for host in old.nids.keys().chain(new.nids.keys()).collect::<BTreeSet<_>>() {
        let [old, new] = [old, new].map(|system| list(system.nids.get(host).into_iter().flatten()));
        changes.compare(&format!("NIDs of {host}"), old, new);
    }

    // The loop takes out each target that still exists, so only the removed targets remain in this map.
    let mut removed_targets: BTreeMap<&str, &Target> =
        old.targets.iter().map(|old| (old.name.as_str(), old)).collect();
    for new in &new.targets {
        let target = &new.name;
        let Some(old) = removed_targets.remove(target.as_str()) else {
            changes.add(format!("target {target} is added"));
            continue;
        };
        changes.compare(&format!("{target} resource"), &old.resource, &new.resource);
        changes.compare(&format!("{target} serial"), list(&old.serial), list(&new.serial));
        changes.compare(&format!("{target} format"), old.format.is_some(), new.format.is_some());
        let [old, new] = [old, new].map(|target| list(target.format.iter().flatten()));
        changes.compare(&format!("{target} format_options"), old, new);
    }

    for target in removed_targets.keys() {
        changes.add(format!("target {target} is removed"));
    }
    changes.into_lines()
}

fn describe_hsm(system: &FileSystem) -> String {
    match &system.hsm {
        Some(hsm) => format!("{} (hsm_wait {})", list(&hsm.daemons), exact_short(hsm.wait)),
        None => String::new(),
    }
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
