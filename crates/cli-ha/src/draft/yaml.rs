//! Renders a draft as YAML.

use std::collections::BTreeSet;
use std::fmt::Write;

use coordinatool_ha_model::file_system::draft::scalar;

use super::{Device, Draft, Group, Host, Process, ProcessGroup, Resource};

/// Formats the value of a setting. Alphanumeric values (numbers, durations, booleans) stay unquoted; other
/// values are formatted as strings.
fn setting(text: &str) -> String {
    if text.bytes().all(|byte| byte.is_ascii_alphanumeric()) { text.to_owned() } else { scalar(text) }
}

/// Formats `{key: value, ...}`. The values must already be valid YAML.
fn mapping<'a>(pairs: impl Iterator<Item = (&'a str, String)>) -> String {
    let pairs: Vec<String> = pairs.map(|(key, value)| format!("{}: {value}", scalar(key))).collect();
    format!("{{{}}}", pairs.join(", "))
}

fn string_mapping(pairs: &[(String, String)]) -> String {
    mapping(pairs.iter().map(|(key, value)| (key.as_str(), scalar(value))))
}

fn settings_mapping(pairs: &[(&'static str, String)]) -> String {
    mapping(pairs.iter().map(|(key, value)| (*key, setting(value))))
}

fn list(names: &[String]) -> String {
    format!("[{}]", names.iter().map(|name| scalar(name)).collect::<Vec<_>>().join(", "))
}

/// Builds the YAML text line by line.
#[derive(Default)]
struct YamlWriter {
    text: String,
}

impl YamlWriter {
    fn line(&mut self, text: &str) {
        // Writing to a String does not fail.
        let _ = writeln!(self.text, "{text}");
    }

    fn comment(&mut self, indent: &str, text: &str) {
        self.line(&format!("{indent}# {}", text.replace(|c: char| c.is_control(), " ")));
    }

    fn settings(&mut self, indent: &str, settings: &[(&'static str, String)]) {
        for (key, value) in settings {
            self.line(&format!("{indent}{key}: {}", setting(value)));
        }
    }

    fn host(&mut self, host: &Host) {
        self.line(&format!("  - hostname: {}", scalar(&host.name)));
        self.settings("    ", &host.settings);
        if host.fencing.is_empty() {
            return self.fencing_example(&host.name);
        }

        // A level with several devices is a nested list.
        self.line("    fencing:");
        for level in &host.fencing {
            for (index, device) in level.iter().enumerate() {
                let dashes = match (level.len(), index) {
                    (1, _) => "      - ",
                    (_, 0) => "      - - ",
                    _ => "        - ",
                };
                self.device(dashes, device);
            }
        }
    }

    fn fencing_example(&mut self, host: &str) {
        let bmc = scalar(&format!("{host}-bmc"));
        self.line("    # Add a fence device. Without one, groups do not fail over when this host is lost.");
        self.line("    # fencing:");
        self.line("    #   - agent: fence_ipmilan");
        self.line(&format!("    #     parameters: {{ip: {bmc}, username: USER, lanplus: 1}}"));
        self.line("    #     secrets: {password: /etc/coordinatool/secrets/bmc}");
    }

    /// Starts a top-level list. An empty one is written as `[]`, because a key without a value counts as
    /// missing.
    fn start_list(&mut self, key: &str, length: usize) {
        self.line(&format!("{key}:"));
        if length == 0 {
            self.line("  []");
        }
    }

    fn group(&mut self, group: &Group) {
        for note in &group.notes {
            self.comment("  ", note);
        }
        self.line(&format!("  - root: {}", scalar(&group.root)));
        self.line(&format!("    home_host: {}", scalar(&group.home)));

        let reminder = if group.failover.is_empty() {
            "  # add the other hosts that can access the disks of this group"
        } else {
            ""
        };
        self.line(&format!("    failover_hosts: {}{reminder}", list(&group.failover)));

        self.settings("    ", &group.settings);
        for (key, names) in [("prefers", &group.prefers), ("apart_from", &group.apart_from)] {
            if !names.is_empty() {
                self.line(&format!("    {key}: {}", list(names)));
            }
        }
    }

    fn device(&mut self, dashes: &str, device: &Device) {
        let indent = " ".repeat(dashes.len());
        self.line(&format!("{dashes}agent: {}", scalar(&device.agent)));
        for (key, pairs) in [("parameters", &device.parameters), ("secrets", &device.secrets)] {
            if !pairs.is_empty() {
                self.line(&format!("{indent}{key}: {}", string_mapping(pairs)));
            }
        }
        self.settings(&indent, &device.settings);
    }

    fn process_group(&mut self, group: &ProcessGroup) {
        self.line(&format!(
            "  - name: {}\n    hosts: any\n    level: {}",
            scalar(&group.name),
            scalar(&group.level)
        ));
        self.line("    test_interval: 0  # tests run before a start only\n    processes:");
        for Process { name, levels, mode, command } in &group.processes {
            let keys = [
                ("name", scalar(name)),
                ("levels", list(levels)),
                ("mode", scalar(mode)),
                ("command", scalar(command)),
            ];
            self.line(&format!("      - {}", mapping(keys.into_iter())));
        }
    }

    /// Writes one item of the list `resources`.
    fn resource(&mut self, resource: &Resource) {
        self.line(&format!("  - name: {}", scalar(&resource.name)));
        self.line(&format!("    kind: {}", scalar(&resource.kind)));

        if resource.parameters.is_empty() {
            self.line("    parameters: {}");
        } else {
            self.line("    parameters:");
        }
        for (name, value) in &resource.parameters {
            self.line(&format!("      {}: {}", scalar(name), scalar(value)));
        }

        // HALO requires `dependents`. The keys after it are extensions, and are written only if they are
        // used.
        self.line(&format!("    dependents: {}", list(&resource.dependents)));
        if !resource.after.is_empty() {
            self.line(&format!("    after: {}", list(&resource.after)));
        }
        if !resource.operations.is_empty() {
            self.line("    operations:");
        }
        for (operation, times) in &resource.operations {
            self.line(&format!("      {operation}: {}", settings_mapping(times)));
        }
        if !resource.failures.is_empty() {
            self.line(&format!("    failures: {}", settings_mapping(&resource.failures)));
        }
    }
}

/// Returns the text of the configuration file. Hosts that appear only in groups are listed last.
pub fn render(draft: &Draft) -> String {
    let mut file = YamlWriter::default();
    for note in &draft.notes {
        file.comment("", note);
    }
    if !draft.cluster.is_empty() {
        file.line("cluster:");
        file.settings("  ", &draft.cluster);
    }

    let unlisted_hosts = unlisted_hosts(draft);
    file.start_list("hosts", draft.hosts.len() + unlisted_hosts.len());
    for host in draft.hosts.iter().chain(&unlisted_hosts) {
        file.host(host);
    }

    // `start_list` only tests whether the length is zero, so it need not be exact. Each group and each clone
    // has at least one resource.
    file.start_list("resources", draft.groups.len() + draft.clones.len());
    for resource in draft.resources() {
        file.resource(resource);
    }

    file.start_list("resource_groups", draft.groups.len() + draft.processes.len());
    for group in &draft.processes {
        file.process_group(group);
    }
    for group in &draft.groups {
        file.group(group);
    }

    if !draft.clones.is_empty() {
        file.line("clones:");
    }
    for clone in &draft.clones {
        // A clone is named after its first resource.
        let root = clone.resources.first().map_or("", |root| &root.name);
        file.line(&format!("  - {{root: {}, hosts: {}}}", scalar(root), list(&clone.hosts)));
    }
    file.text
}

/// Returns the hosts that appear in a group but not in `draft.hosts`, without duplicates.
fn unlisted_hosts(draft: &Draft) -> Vec<Host> {
    let mut listed: BTreeSet<&str> = draft.hosts.iter().map(|host| host.name.as_str()).collect();
    let mut unlisted = Vec::new();
    for name in draft.groups.iter().flat_map(Group::hosts) {
        if listed.insert(name) {
            unlisted.push(Host::named(name));
        }
    }
    unlisted
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::discover::{layout, parse};

    #[test]
    fn strings_are_quoted_only_if_needed() {
        for (text, yaml) in [
            ("oss1", "oss1"),
            ("/dev/mapper/ost-0", "/dev/mapper/ost-0"),
            ("on", "\"on\""),
            ("10", "\"10\""),
            ("a: b", "\"a: b\""),
            ("", "\"\""),
            ("a\"b\n", "\"a\\\"b\\n\""),
            ("tank/o #1", "\"tank/o #1\""),
        ] {
            assert_eq!(scalar(text), yaml);
        }
    }

    #[test]
    fn output_uses_halo_format_with_comments() {
        let resource = |name: &str| Resource::new(name, "heartbeat/ZFS", &[("pool", name)]);
        let mut group = Group {
            root: "a".into(),
            home: "oss1".into(),
            failover: vec!["oss2".into()],
            resources: vec![resource("a"), resource("b")],
            notes: vec!["b is on oss2 now".into()],
            ..Group::default()
        };
        group.depend_on_root();
        let draft = Draft { hosts: vec![Host::named("oss1")], groups: vec![group], ..Draft::default() };
        let text = render(&draft);
        let lines: Vec<&str> = text.lines().filter(|line| !line.trim_start().starts_with("# ")).collect();
        let expected = "hosts:\n  - hostname: oss1\n  - hostname: oss2\nresources:\n  - name: a\n    kind: heartbeat/ZFS\n    \
                      parameters:\n      pool: a\n    dependents: [b]\n  - name: b\n    kind: heartbeat/ZFS\n    \
                      parameters:\n      pool: b\n    dependents: []\nresource_groups:\n  - root: a\n    home_host: oss1\n    \
                      failover_hosts: [oss2]";
        assert_eq!(lines.join("\n"), expected);
        assert!(text.contains("  # b is on oss2 now\n  - root: a\n"));
    }

    #[test]
    fn rendered_settings_survive_loading() {
        let device = |agent: &str| Device {
            agent: agent.into(),
            parameters: vec![("ip".into(), "a, b".into())],
            secrets: vec![("password".into(), "/etc/x".into())],
            settings: vec![("timeout", "90s".into()), ("attempts", "3".into())],
        };
        let levels = vec![vec![device("fence_ipmilan")], vec![device("fence_apc"), device("fence_cdu")]];
        let settings = vec![("address", "10.0.0.1".to_owned()), ("port", "8001".to_owned())];
        let resource = Resource {
            operations: vec![("monitor", vec![("interval", "20s".into()), ("depth", "10".into())])],
            failures: vec![("retries", "2".into())],
            ..Resource::new("r", "x/y", &[])
        };
        let text = render(&Draft {
            processes: Vec::new(),
            clones: Vec::new(),
            notes: vec!["read\nme".into()],
            cluster: vec![("name", "a b".into())],
            hosts: vec![Host { name: "h".into(), settings, fencing: levels }],
            groups: vec![Group {
                root: "r".into(),
                home: "h".into(),
                settings: vec![("auto_failback", "true".into())],
                resources: vec![resource],
                ..Group::default()
            }],
        });
        let loaded = coordinatool_ha_model::config::load(&text, "F")
            .unwrap_or_else(|problems| panic!("{problems:?}\n{text}"));
        let config = loaded.config;
        let host = &config.hosts["h"];
        let sizes: Vec<usize> = host.fencing.iter().map(|level| level.devices.len()).collect();
        assert_eq!((config.settings.cluster.as_str(), host.port, sizes), ("a b", 8001, vec![1, 2]));
        assert_eq!((host.fencing[0].devices[0].attempts, config.resources["r"].failures.retries), (3, 2));
        assert!(config.groups["r"].auto_failback && config.resources["r"].monitor_depth == 10);
    }

    #[test]
    fn output_is_a_valid_configuration() {
        let text = "oss1 oss2 l-OST0000 zfs:a/o\nmds1 - MGS /dev/m\n1 - l-MDT0000 /dev/mapper/on\n";
        let (groups, _) = layout::groups(&[], &parse::ldev_conf(text, "F").lines, "/mnt");
        let text = render(&Draft { groups, ..Draft::default() });
        let config = coordinatool_ha_model::config::load(&text, "F").map(|loaded| loaded.config);
        let config = config.unwrap_or_else(|problems| panic!("{problems:?}\n{text}"));
        assert_eq!((config.hosts.len(), config.groups.len(), config.resources.len()), (4, 3, 4));
        // The commented fencing example must also be valid.
        let filled = text.replace("    # fencing:", "    fencing:").replace("    #   ", "      ");
        let config = coordinatool_ha_model::config::load(&filled, "F").map(|loaded| loaded.config);
        let config = config.unwrap_or_else(|problems| panic!("{problems:?}\n{filled}"));
        assert!(config.hosts.values().all(|host| host.fencing.len() == 1));
    }
}
