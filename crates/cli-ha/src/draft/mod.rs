//! A configuration that is written for an administrator to go on with: by `discover` from what servers run, by `import` from the
//! files of other programs.

mod yaml;

pub use yaml::render;

/// A configuration before anybody has read it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Draft {
    /// Comments at its beginning, a line each.
    pub notes: Vec<String>,
    /// Keys of `cluster`.
    pub cluster: Vec<(&'static str, String)>,
    /// Hosts. Those that only groups name are added when it is written.
    pub hosts: Vec<Host>,
    /// Groups with their resources.
    pub groups: Vec<Group>,
    /// Clones with their resources.
    pub clones: Vec<Cloned>,
    /// Groups of processes, for any host.
    pub processes: Vec<ProcessGroup>,
}

/// A group of processes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProcessGroup {
    /// Its name.
    pub name: String,
    /// The level that it is to run in.
    pub level: String,
    /// In order.
    pub processes: Vec<Process>,
}

/// A process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Process {
    /// Its name.
    pub name: String,
    /// In which it runs.
    pub levels: Vec<String>,
    /// How.
    pub mode: String,
    /// A line for `sh`.
    pub command: String,
}

/// Resources that run on several hosts at once.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Cloned {
    /// Where.
    pub hosts: Vec<String>,
    /// The root first.
    pub resources: Vec<Resource>,
}

/// A host.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Host {
    /// Its name.
    pub name: String,
    /// Where its agent listens, and the like.
    pub settings: Vec<(&'static str, String)>,
    /// Levels of devices. Empty: the reader is shown how to write one.
    pub fencing: Vec<Vec<Device>>,
}

/// A fence device.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Device {
    /// `fence_ipmilan`.
    pub agent: String,
    /// What it is told.
    pub parameters: Vec<(String, String)>,
    /// Parameters whose values are in files, with those files.
    pub secrets: Vec<(String, String)>,
    /// Times and attempts.
    pub settings: Vec<(&'static str, String)>,
}

/// A group.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Group {
    /// The root's name.
    pub root: String,
    /// Where it belongs.
    pub home: String,
    /// Where else it may run, as far as that is known.
    pub failover: Vec<String>,
    /// Clones that it goes by.
    pub prefers: Vec<String>,
    /// Groups that it never shares a host with.
    pub apart_from: Vec<String>,
    /// Other keys.
    pub settings: Vec<(&'static str, String)>,
    /// The root first.
    pub resources: Vec<Resource>,
    /// Comments before it.
    pub notes: Vec<String>,
}

/// A resource.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Resource {
    /// Its name.
    pub name: String,
    /// `provider/type`.
    pub kind: String,
    /// Its parameters, in order.
    pub parameters: Vec<(String, String)>,
    /// What is started after it.
    pub dependents: Vec<String>,
    /// What it is started after, on whatever host.
    pub after: Vec<String>,
    /// Times of `start`, `stop` and `monitor`.
    pub operations: Vec<(&'static str, Vec<(&'static str, String)>)>,
    /// How its failures are met.
    pub failures: Vec<(&'static str, String)>,
}

impl Host {
    /// A host of which only the name is known.
    pub fn named(name: &str) -> Self {
        Self { name: name.to_owned(), ..Self::default() }
    }
}

impl Resource {
    /// A resource with these parameters, for which all defaults hold.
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

    /// Has everything of the group started after its root.
    pub fn depend_on_root(&mut self) {
        if let [root, others @ ..] = self.resources.as_mut_slice() {
            root.dependents = others.iter().map(|resource| resource.name.clone()).collect();
        }
    }
}
