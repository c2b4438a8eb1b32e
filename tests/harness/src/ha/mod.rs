//! Clusters for HA tests. Agents and a manager run as real processes on loopback addresses. The mock resource
//! agent represents resources as files, and the mock fence agent kills a host's processes (see
//! `tests/ha_agents`).
//!
//! ```no_run
//! use harness::ha::{Cluster, Shape};
//!
//! let mut cluster = Cluster::start(Shape::pair());    // h0 and h1; groups g0 and g1, each with a child (g0c, g1c)
//! cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]); // checks both the status and the files
//! cluster.kill_agent("h1");
//! cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
//! assert_eq!(cluster.fenced(), ["h1 off"]);
//! ```
//!
//! - [`Shape`] defines the hosts, groups and settings. [`Cluster::new`] only writes the configuration, while
//!   [`Cluster::start`] also starts all agents and the manager.
//! - [`Cluster::wait`] waits for a status. [`Cluster::active`] and [`Cluster::history`] return the real
//!   state, independent of the manager. [`Cluster::behave`] makes a resource agent or fence agent misbehave.
//! - Call [`Cluster::settle`] before asserting that an event did *not* happen.
//! - A test fails at its end if a resource was ever started while it was active or starting on another host.
//!   [`Cluster::expect_double`] disables this check, and [`Cluster::doubles`] runs it earlier.
//! - [`Cluster::with_site`] gives the hosts disks and mock Lustre programs; see
//!   `tests/ha/file_systems/mod.rs`.
//! - Dropping the cluster removes all its processes, cgroups and files. Logs are kept if the test fails or
//!   `COORDINATOOL_KEEP_LOGS` is set.

mod agents;
mod cluster;
mod etcd;
pub mod http;
mod isolated;
mod manager;
mod port_blocker;
mod servers;
mod shape;
mod site;
mod status;
mod truth;

pub(crate) use agents::end_agents_of;
pub use cluster::Cluster;
pub use etcd::Etcd;
pub use http::Answer;
pub use servers::{CLIENT, Disk};
pub use shape::{Fencing, GroupShape, Shape};
pub use site::{Entry, Site};
pub use status::{Alert, Command, Event, Failure, Group, Host, Manager, Resource, Seen, Status};
pub use truth::Record;
