//! A generated HA configuration that an administrator reviews and completes. `discover` builds it from
//! running servers, and `import` from the configuration files of other programs.

mod yaml;

pub use yaml::render;

/// A generated configuration that has not been reviewed or validated.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Draft {
    /// Comment lines at the top of the file.
    pub notes: Vec<String>,
    /// Settings of the `cluster` section.
    pub cluster: Vec<(&'static str, String)>,
    /// Hosts that appear only in groups need not be listed, because rendering adds them.
    pub hosts: Vec<Host>,
    pub groups: Vec<Group>,
    pub clones: Vec<Cloned>,
    /// Process groups, which may run on any host.
    pub processes: Vec<ProcessGroup>,
}

/// A resource group that consists of supervised processes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProcessGroup {
    pub name: String,
    /// The run level that the group should be in.
    pub level: String,
    /// The processes, in the order of the input.
    pub processes: Vec<Process>,
}

/// A process of a [`ProcessGroup`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Process {
    pub name: String,
    /// The run levels in which the process runs.
    pub levels: Vec<String>,
    /// How the process is run, such as `once` or `wait`.
    pub mode: String,
    /// The command line, which is passed to `sh`.
    pub command: String,
}

/// A clone: resources that run on several hosts at the same time.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Cloned {
    /// The hosts that each run an instance.
    pub hosts: Vec<String>,
    /// The resources, starting with the root.
    pub resources: Vec<Resource>,
}

/// An entry of the `hosts` section.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Host {
    pub name: String,
    /// Other keys of the host, such as the address and port of its agent.
    pub settings: Vec<(&'static str, String)>,
    /// Fencing levels, each a list of devices. If there are none, the file shows a commented example.
    pub fencing: Vec<Vec<Device>>,
}

/// A fence device.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Device {
    /// The fence agent, such as `fence_ipmilan`.
    pub agent: String,
    /// Parameters for the fence agent, as (name, value).
    pub parameters: Vec<(String, String)>,
    /// Secret parameters, as (name, path of the file that holds the value).
    pub secrets: Vec<(String, String)>,
    /// Timeout, delay and number of attempts.
    pub settings: Vec<(&'static str, String)>,
}

/// A resource group.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Group {
    /// The name of the root resource.
    pub root: String,
    /// The home host.
    pub home: String,
    /// The known failover hosts.
    pub failover: Vec<String>,
    /// Names of clones. The group prefers hosts on which these clones run.
    pub prefers: Vec<String>,
    /// Groups that must not run on the same host as this group.
    pub apart_from: Vec<String>,
    /// Other keys of the group, such as `auto_failback`.
    pub settings: Vec<(&'static str, String)>,
    /// The resources, starting with the root.
    pub resources: Vec<Resource>,
    /// Comment lines above the group in the file.
    pub notes: Vec<String>,
}

/// An entry of the `resources` section.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Resource {
    pub name: String,
    /// The resource agent, as `provider/type`.
    pub kind: String,
    /// Parameters for the resource agent, in output order.
    pub parameters: Vec<(String, String)>,
    /// Resources of the same group that start after this one.
    pub dependents: Vec<String>,
    /// Resources that start before this one, on any host.
    pub after: Vec<String>,
    /// Settings, such as timeouts, for the `start`, `stop` and `monitor` operations.
    pub operations: Vec<(&'static str, Vec<(&'static str, String)>)>,
    /// The failure policy: the keys of `failures`.
    pub failures: Vec<(&'static str, String)>,
}

impl Draft {
    /// Returns the resources of all groups and clones.
    pub(crate) fn resources(&self) -> impl Iterator<Item = &Resource> {
        let in_groups = self.groups.iter().flat_map(|group| &group.resources);
        in_groups.chain(self.clones.iter().flat_map(|clone| &clone.resources))
    }
}

impl Host {
    /// Creates a host with default settings and no fence devices.
    pub fn named(name: &str) -> Self {
        Self { name: name.to_owned(), ..Self::default() }
    }
}

impl Resource {
    /// Creates a resource with the given parameters and default settings.
    pub fn new(name: &str, kind: &str, parameters: &[(&str, &str)]) -> Self {
        let parameters = parameters.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        Self {
            name: name.to_owned(),
            kind: kind.to_owned(),
            parameters: parameters.collect(),
            ..Self::default()
        }
    }
}

impl Group {
    /// Returns the home and then the failover hosts.
    pub(crate) fn hosts(&self) -> impl Iterator<Item = &String> {
        std::iter::once(&self.home).chain(&self.failover)
    }

    /// Makes all other resources of the group dependents of the root.
    pub fn depend_on_root(&mut self) {
        if let [root, others @ ..] = self.resources.as_mut_slice() {
            root.dependents = others.iter().map(|resource| resource.name.clone()).collect();
        }
    }
}
