//! Describes a test cluster and generates its configuration.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::{Path, PathBuf};

/// How a host is fenced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fencing {
    /// With the mock fence agent `fence_test`.
    Test,
    /// The host has no fence device.
    None,
    /// With this YAML under the host's `fencing` key. The lines must already be indented.
    Yaml(String),
}

/// A resource group, which uses the mock resource agent by default.
#[derive(Debug, Clone)]
pub struct GroupShape {
    /// The name of the root resource.
    pub root: String,
    /// Children of the root.
    pub children: Vec<String>,
    /// The home host, or `any`.
    pub home: String,
    /// The failover hosts.
    pub failover: Vec<String>,
    /// Additional YAML lines for the group.
    pub keys: Vec<String>,
    /// Additional YAML lines for each resource.
    pub resource_keys: Vec<String>,
    /// Additional parameters for each resource.
    pub parameters: BTreeMap<String, String>,
    /// The `kind` of each resource.
    pub kind: String,
}

impl GroupShape {
    /// Returns a group with one child, named like the root with the suffix `c`.
    pub fn new(root: &str, home: &str, failover: &[&str]) -> Self {
        Self {
            root: root.to_owned(),
            children: vec![format!("{root}c")],
            home: home.to_owned(),
            failover: failover.iter().map(|&host| host.to_owned()).collect(),
            keys: Vec::new(),
            resource_keys: Vec::new(),
            parameters: BTreeMap::new(),
            kind: "test/Service".to_owned(),
        }
    }

    /// Adds a YAML line to each resource.
    #[must_use]
    pub fn resource_key(mut self, line: &str) -> Self {
        self.resource_keys.push(line.to_owned());
        self
    }

    /// Returns the names of the root and its children.
    pub fn members(&self) -> impl Iterator<Item = &str> {
        std::iter::once(self.root.as_str()).chain(self.children.iter().map(String::as_str))
    }
}

/// Hosts, groups and settings.
#[derive(Debug, Clone)]
pub struct Shape {
    /// Names of hosts and how they are fenced.
    pub hosts: Vec<(String, Fencing)>,
    pub groups: Vec<GroupShape>,
    /// Clones, on all hosts.
    pub clones: Vec<GroupShape>,
    /// Settings under the `cluster` key. The default timeouts are short.
    pub settings: BTreeMap<String, String>,
    /// Whether the manager manages resources or only observes them.
    pub manage: bool,
    /// Additional arguments for the manager.
    pub manager_arguments: Vec<String>,
    /// Additional arguments for each agent.
    pub agent_arguments: Vec<String>,
    /// A command prefix for each agent, such as `unshare`. It must `exec` the agent.
    pub agent_prefix: Vec<String>,
    /// A command prefix for each manager.
    pub manager_prefix: Vec<String>,
    /// The OCF root, if the mock resource agents are not used.
    pub ocf_root: Option<PathBuf>,
    /// YAML to append to the configuration. `%d` stands for the test's directory.
    pub more: String,
}

impl Shape {
    /// Returns hosts h0, h1 and so on, with fence devices, no groups, and a manager that manages resources.
    pub fn hosts(count: usize) -> Self {
        let settings = [
            ("heartbeat_interval", "100ms"),
            ("detection_time", "1500ms"),
            ("fresh_time", "800ms"),
            ("proof_age", "1500ms"),
            ("agent_grace", "300ms"),
            // Each monitor starts two processes, so this period decides the CPU time of most tests.
            ("monitor_interval", "400ms"),
            // React to a single injected monitor failure.
            ("monitor", "{failures: 1}"),
            ("fence_monitor_interval", "0"),
            ("unfinished_limit", "2s"),
        ];
        Self {
            hosts: (0..count).map(|number| (format!("h{number}"), Fencing::Test)).collect(),
            groups: Vec::new(),
            clones: Vec::new(),
            settings: settings.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
            manage: true,
            manager_arguments: Vec::new(),
            agent_arguments: Vec::new(),
            agent_prefix: Vec::new(),
            manager_prefix: Vec::new(),
            ocf_root: None,
            more: String::new(),
        }
    }

    /// Returns a failover pair as in HALO's tests. Each host is the home host of a group with one child.
    pub fn pair() -> Self {
        Self::hosts(2).group(GroupShape::new("g0", "h0", &["h1"])).group(GroupShape::new("g1", "h1", &["h0"]))
    }

    /// Adds a group.
    #[must_use]
    pub fn group(mut self, group: GroupShape) -> Self {
        self.groups.push(group);
        self
    }

    /// Overrides a cluster setting.
    #[must_use]
    pub fn set(mut self, key: &str, value: &str) -> Self {
        self.settings.insert(key.to_owned(), value.to_owned());
        self
    }

    /// Makes the manager only observe.
    #[must_use]
    pub fn observing(mut self) -> Self {
        self.manage = false;
        self
    }

    /// Uses the resource agents under `root` instead of the mocks.
    #[must_use]
    pub fn ocf_root(mut self, root: &str) -> Self {
        self.ocf_root = Some(root.into());
        self
    }

    /// Sets how a host is fenced.
    #[must_use]
    pub fn fencing(mut self, host: &str, fencing: Fencing) -> Self {
        for (name, present) in &mut self.hosts {
            if name == host {
                present.clone_from(&fencing);
            }
        }
        self
    }

    /// Generates the configuration. The agents listen on `addresses`, with consecutive ports starting at
    /// `port`.
    pub(super) fn yaml(&self, directory: &Path, addresses: &[String], port: u16) -> String {
        let mut text = String::from("cluster:\n");
        let mut add = |line: std::fmt::Arguments<'_>| {
            writeln!(text, "{line}").expect("writing to a string cannot fail")
        };
        for (key, value) in &self.settings {
            add(format_args!("  {key}: {value}"));
        }
        add(format_args!("hosts:"));
        for (((name, fencing), address), port) in self.hosts.iter().zip(addresses).zip(port..) {
            add(format_args!("- hostname: {name}\n  address: {address}\n  port: {port}"));
            match fencing {
                Fencing::Test => add(format_args!(
                    "  fencing:\n    - agent: fence_test\n      parameters: {{dir: {}}}\n      timeout: 5s\n      \
                     attempts: 1",
                    directory.display()
                )),
                Fencing::None => {}
                Fencing::Yaml(yaml) => add(format_args!("  fencing:\n{yaml}")),
            }
        }
        add(format_args!("resources:"));
        for group in self.groups.iter().chain(&self.clones) {
            for member in group.members() {
                let dependents = if member == group.root { group.children.join(", ") } else { String::new() };
                add(format_args!("- name: {member}\n  kind: {}\n  dependents: [{dependents}]", group.kind));
                add(format_args!("  parameters:"));
                if group.kind.starts_with("test/") {
                    add(format_args!("    dir: {}\n    target: {member}", directory.display()));
                }
                for (name, value) in &group.parameters {
                    add(format_args!("    {name}: \"{}\"", value.replace("%r", member)));
                }
                for key in &group.resource_keys {
                    add(format_args!("  {key}"));
                }
            }
        }
        add(format_args!("resource_groups:"));
        for group in &self.groups {
            add(format_args!("- root: {}", group.root));
            if group.home == "any" {
                add(format_args!("  hosts: any"));
            } else {
                add(format_args!(
                    "  home_host: {}\n  failover_hosts: [{}]",
                    group.home,
                    group.failover.join(", ")
                ));
            }
            for key in &group.keys {
                add(format_args!("  {key}"));
            }
        }
        if !self.clones.is_empty() {
            add(format_args!("clones:"));
        }
        for clone in &self.clones {
            add(format_args!("- root: {}", clone.root));
        }
        text + &self.more.replace("%d", &directory.display().to_string())
    }
}
