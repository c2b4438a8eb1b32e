//! Decisions and reports, as functions of a read-only view of the engine.
//!
//! A [`View`] has no timers and no effects, so no function here can change anything. The two rules that
//! protect data are [`proofs`], which decides whether a resource may start, and [`fence_policy`], which
//! decides whether a host may be fenced.

mod alerts;
mod clones;
mod colocation;
mod failover;
mod failures;
pub(crate) mod fence_policy;
pub(crate) mod fence_trust;
mod file_systems;
mod floating;
mod group_alerts;
pub(crate) mod hsm;
pub(crate) mod jobs;
mod leases;
pub(crate) mod liveness;
pub(crate) mod location;
pub(crate) mod management;
pub(super) mod marks;
mod multi_mount;
pub(crate) mod placement;
mod processes;
pub(crate) mod proofs;
mod service_nodes;
pub(crate) mod shared;
mod status;
mod unconfigured_targets;

use coordinatool_ha_model::config::Config;
use coordinatool_ha_model::state::State;

use super::parts::commands::Commands;
use super::parts::eligibility::Eligibility;
use super::parts::fencing::Fencing;
use super::parts::groups::Groups;
use super::parts::hosts::Hosts;
use super::parts::hsm::HsmState;
use super::parts::jobs::Jobs;
use super::parts::leadership::Leadership;
use super::parts::protections::Protections;
use super::parts::resources::Resources;
use super::parts::service_nodes::Nids;

/// Shared references to the configuration and to the parts that decisions and reports read.
#[derive(Debug, Clone, Copy)]
pub(crate) struct View<'a> {
    pub config: &'a Config,
    pub state: &'a State,
    pub leadership: &'a Leadership,
    pub hosts: &'a Hosts,
    pub resources: &'a Resources,
    pub fencing: &'a Fencing,
    pub groups: &'a Groups,
    pub eligibility: &'a Eligibility,
    pub nids: &'a Nids,
    pub protections: &'a Protections,
    pub commands: &'a Commands,
    pub jobs: &'a Jobs,
    pub hsm: &'a HsmState,
}
