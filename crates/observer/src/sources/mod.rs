//! The data sources. Each source is read by its own child process.

mod allocation;
mod clients;
mod cluster;
pub(crate) mod command;
pub(crate) mod connections;
mod disks;
mod host;
mod jobs;
mod network;
mod operations;
mod pending;
mod quotas;
mod ranked;
pub(crate) mod storage;
mod targets;
mod usage;

use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use clap::ValueEnum;
use coordinatool_observer_api::source_name;
use serde_json::Value;

use crate::metrics::Metrics;
use crate::parameters::Parameters;
use crate::ranking::Baseline;

/// A group of data that is read by one process. A source that hangs does not delay the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, ValueEnum)]
pub enum Source {
    /// Lustre version, health, memory use and service statistics of this server.
    Host,
    /// Operations, space, recovery and locks of each target.
    Targets,
    /// I/O counters of the block device under each target.
    Disks,
    /// Number of connected clients, and statistics of the busiest ones.
    Clients,
    /// Statistics of the busiest jobs.
    Jobs,
    /// Quota usage and limits of users, groups and projects.
    Usage,
    /// LNet interfaces and statistics.
    Network,
    /// Block devices, ZFS pools and Lustre mounts.
    Storage,
    /// Pacemaker cluster status, if Pacemaker is running.
    Cluster,
}

/// The result of reading one source.
#[derive(Debug, Default)]
pub struct Reading {
    /// Data for the JSON API and the web UI.
    pub facts: Value,
    /// Data for Prometheus.
    pub metrics: Metrics,
}

impl Reading {
    /// Prints one line of JSON followed by the metrics.
    ///
    /// # Errors
    /// Fails if standard output cannot be written.
    pub fn print(self) -> io::Result<()> {
        let mut stdout = io::stdout().lock();
        write!(stdout, "{}\n{}", self.facts, self.metrics.text())?;
        stdout.flush()
    }
}

impl Source {
    /// Returns the name used on the command line, in the JSON and in metric labels.
    pub fn name(self) -> &'static str {
        match self {
            Self::Host => source_name::HOST,
            Self::Targets => source_name::TARGETS,
            Self::Disks => source_name::DISKS,
            Self::Clients => source_name::CLIENTS,
            Self::Jobs => source_name::JOBS,
            Self::Usage => source_name::USAGE,
            Self::Network => source_name::NETWORK,
            Self::Storage => source_name::STORAGE,
            Self::Cluster => source_name::CLUSTER,
        }
    }

    /// Returns the delay between two readings. Sources that are expensive or change slowly are read once a
    /// minute.
    pub fn period(self) -> Duration {
        Duration::from_secs(match self {
            Self::Host | Self::Targets | Self::Disks | Self::Network => 10,
            Self::Storage | Self::Cluster => 30,
            Self::Clients | Self::Jobs | Self::Usage => 60,
        })
    }

    /// Returns whether the source computes rates from the counters of its previous reading.
    pub fn uses_baseline(self) -> bool {
        matches!(self, Self::Clients | Self::Jobs)
    }

    /// Reads the source from the files under `root`. This can block forever.
    pub fn read(self, root: &Path) -> Reading {
        self.read_since(root, &mut Baseline::default())
    }

    /// Like [`Self::read`], but also computes the rates since `baseline`, and updates it.
    pub fn read_since(self, root: &Path, baseline: &mut Baseline) -> Reading {
        let parameters = Parameters::below(root);
        let mut metrics = Metrics::default();
        let mut facts = match self {
            Self::Host => host::read(&parameters, root, &mut metrics),
            Self::Disks => disks::read(&parameters, root),
            Self::Targets => targets::read(&parameters, root, &mut metrics),
            Self::Clients => clients::read(&parameters, baseline, &mut metrics),
            Self::Jobs => jobs::read(&parameters, baseline, &mut metrics),
            Self::Usage => usage::read(&parameters, &mut metrics),
            Self::Network => network::read(&parameters, root, &mut metrics),
            Self::Storage => storage::read(&parameters, root, &mut metrics),
            Self::Cluster => cluster::read(&parameters),
        };

        let problems = parameters.problems();
        if !problems.is_empty()
            && let Value::Object(facts) = &mut facts
        {
            facts.insert("problems".into(), problems.into());
        }
        Reading { facts, metrics }
    }
}

/// Returns the `component` label that lustrefs-exporter uses for a target, such as `ost` for
/// `testfs0-OST0000`.
fn component(target: &str) -> Option<&'static str> {
    let last = target.rsplit('-').next()?;
    [("OST", "ost"), ("MDT", "mdt"), ("MGS", "mgt")]
        .into_iter()
        .find_map(|(prefix, component)| last.starts_with(prefix).then_some(component))
}
