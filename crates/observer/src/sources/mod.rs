//! What is read, each part by a child of its own.

mod clients;
mod cluster;
mod command;
mod host;
mod jobs;
mod network;
mod operations;
mod storage;
mod targets;
mod usage;

use std::io::Write;
use std::path::Path;
use std::time::Duration;

use clap::ValueEnum;
use serde::Serialize;
use serde_json::Value;

use crate::metrics::Metrics;
use crate::parameters::Parameters;

/// Jobs, and clients, that are kept of each target: a server may have tens of thousands.
pub const BUSIEST: usize = 100;

/// A part of what is read. One that hangs holds up no other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, ValueEnum)]
pub enum Source {
    /// Version, health, memory and services of this server.
    Host,
    /// Targets: operations, space, recovery, locks.
    Targets,
    /// Who is connected, and the busiest of them.
    Clients,
    /// The busiest jobs.
    Jobs,
    /// What users, groups and projects have.
    Usage,
    /// LNet.
    Network,
    /// Block devices, pools and mounts.
    Storage,
    /// Pacemaker's view of the cluster, where there is one.
    Cluster,
}

/// What one child found.
#[derive(Debug, Default)]
pub struct Reading {
    /// For programs and pages.
    pub facts: Value,
    /// For Prometheus.
    pub metrics: Metrics,
}

impl Reading {
    /// Prints JSON in one line, then metrics.
    ///
    /// # Errors
    /// When nobody listens.
    pub fn print(self) -> Result<(), String> {
        let mut out = std::io::stdout().lock();
        let written = write!(out, "{}\n{}", self.facts, self.metrics.text()).and_then(|()| out.flush());
        written.map_err(|error| error.to_string())
    }
}

/// What a job or a client has done at a target since Lustre began to count for it.
#[derive(Debug, Default, Serialize)]
struct Activity<'a> {
    id: &'a str,
    operations: u64,
    read_bytes: u64,
    write_bytes: u64,
}

impl<'a> Activity<'a> {
    /// Of lines of statistics: each a name, samples and their sum.
    fn of(id: &'a str, lines: impl Iterator<Item = (&'a str, u64, u64)>) -> Self {
        let mut activity = Self { id, ..Self::default() };
        for (name, samples, sum) in lines {
            match name {
                "read_bytes" => activity.read_bytes = sum,
                "write_bytes" => activity.write_bytes = sum,
                // The same again by time, and kinds of `rename`.
                "read" | "write" => continue,
                _ if name != "rename" && name.contains("rename") => continue,
                _ => {}
            }
            activity.operations = activity.operations.saturating_add(samples);
        }
        activity
    }
}

impl Source {
    /// Its name, for people and addresses.
    pub fn name(self) -> &'static str {
        match self {
            Self::Host => "host",
            Self::Targets => "targets",
            Self::Clients => "clients",
            Self::Jobs => "jobs",
            Self::Usage => "usage",
            Self::Network => "network",
            Self::Storage => "storage",
            Self::Cluster => "cluster",
        }
    }

    /// How long after one reading the next one begins. What is long to read or changes little is read once a minute.
    pub fn period(self) -> Duration {
        Duration::from_secs(match self {
            Self::Host | Self::Targets | Self::Network => 10,
            Self::Clients | Self::Jobs | Self::Usage | Self::Storage | Self::Cluster => 60,
        })
    }

    /// Reads it, of the machine whose files are below `root`. May never return.
    pub fn read(self, root: &Path) -> Reading {
        let parameters = Parameters::below(root);
        let mut metrics = Metrics::default();
        let mut facts = match self {
            Self::Host => host::read(&parameters, root, &mut metrics),
            Self::Targets => targets::read(&parameters, root, &mut metrics),
            Self::Clients => clients::read(&parameters, &mut metrics),
            Self::Jobs => jobs::read(&parameters, &mut metrics),
            Self::Usage => usage::read(&parameters, &mut metrics),
            Self::Network => network::read(&parameters, root, &mut metrics),
            Self::Storage => storage::read(&parameters, root, &mut metrics),
            Self::Cluster => cluster::read(&parameters),
        };
        let problems = parameters.problems();
        if let (Value::Object(facts), false) = (&mut facts, problems.is_empty()) {
            facts.insert("problems".into(), problems.into());
        }
        Reading { facts, metrics }
    }
}

/// What a target is, by its name: `ost` for `testfs0-OST0000`, as lustrefs-exporter labels it.
fn component(target: &str) -> Option<&'static str> {
    let last = target.rsplit('-').next()?;
    [("OST", "ost"), ("MDT", "mdt"), ("MGS", "mgt")]
        .into_iter()
        .find_map(|(prefix, component)| last.starts_with(prefix).then_some(component))
}
