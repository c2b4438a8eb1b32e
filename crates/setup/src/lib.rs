//! `ctool setup`: configures all hosts of a site from one file.
//!
//! ```text
//! site.yaml ──site──▶ Site ──plan──▶ one Bundle for each host ──compare──▶ Report ──host──▶ files, units
//!                             ▲                                   ▲
//!                keys and authorities             the host's files and its last installation
//! ```
//!
//! `site`, `plan` and `compare` make the decisions and perform no I/O. `control` runs on the host that has
//! the site file and the authority. It reaches the other hosts over ssh, where `host` does the work.
//!
//! This crate is internal to coordinatool. Its interface can change in any version; the crate `coordinatool`
//! has the stable names.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

mod bundle;
mod commands;
mod compare;
mod control;
mod host;
mod options;
mod output;
mod plan;
mod probe;
mod report;
mod service;
mod site;
mod step;

pub use commands::{HostFinding, HostFindingKind, examine_hosts, run};
pub use options::SetupCommand;
