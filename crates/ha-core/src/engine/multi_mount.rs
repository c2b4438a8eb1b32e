//! Uses the multi-mount protection of disks as evidence that is independent of the manager's proofs
//! ([`coordinatool_ha_model::multi_mount`]).
//!
//! A disk that refuses a start shows that a proof was wrong. Another attempt would be dangerous on any host:
//! the disk accepts a start as soon as the host that is using it hangs for a few seconds. The refusal is
//! therefore stored as a fatal failure, which managers of earlier versions respect too. The wrong proof must
//! not allow the start of other resources either.

use std::time::Duration;

use coordinatool_base::time::Now;
use coordinatool_ha_api::events::EventKind;
use coordinatool_ha_api::ids::{GroupId, HostId, Identity, ResourceId};
use coordinatool_ha_api::ocf::Recovery;
use coordinatool_ha_api::status::Failure;
use coordinatool_ha_model::config::{Config, Group};
use coordinatool_ha_model::multi_mount::{Disk, DiskQuery, ProtectionReport};
use coordinatool_ha_model::protocol::CHECKS_DISKS;
use coordinatool_ha_model::state::Record;

use super::machine::Engine;
use super::parts::operations::{QueryError, QueryOrigin};
use super::timers::Timer;

/// How often the protection is read again, in order to detect manual changes.
const REFRESH_INTERVAL: Duration = Duration::from_secs(300);
const RETRY_DELAY: Duration = Duration::from_secs(30);
/// Groups that start on a host within this time share one query.
const BATCH_DELAY: Duration = Duration::from_secs(1);

/// Starts that a disk has refused.
impl Engine {
    /// Blocks all starts of a resource, because its disk has refused a start on `host`. `user` describes who
    /// is using the disk.
    pub(super) fn start_refused_by_disk(&mut self, now: Now, name: &ResourceId, host: &HostId, user: &str) {
        self.record_event(now, EventKind::DiskInUse, name.as_str(), Some(host), Some(user.to_owned()));
        let Some(resource) = self.config.resources.get(name) else { return };

        let failure = Failure {
            at: now.wall.0,
            host: host.clone(),
            action: Failure::REFUSED_START.to_owned(),
            what: user.to_owned(),
            recovery: Recovery::Fatal,
            shift: 0,
        };
        self.groups.mark_for_reconcile(resource.group.clone());
        self.store_disk_refusal(now, name, failure);
    }

    fn store_disk_refusal(&mut self, now: Now, resource: &ResourceId, failure: Failure) {
        // The next manager trusts each confirmation that is stored beside a refusal, so withdraw them first.
        self.doubt_absent_hosts_of(now, resource);
        self.state.record(Record::Failed { resource: resource.clone(), failure });
    }

    /// Moves each refusal to the new name of its resource, because failures are stored by name. After a restart,
    /// there is no `old_config`, and the stored candidates have the old names.
    pub(super) fn keep_refusals_of_renamed_resources(&mut self, now: Now, old_config: Option<&Config>) {
        let unconfigured =
            self.state.failures.keys().filter(|name| !self.config.resources.contains_key(*name));
        for old_name in unconfigured.cloned().collect::<Vec<_>>() {
            let Some(refusal) = self.view().disk_refusal(&old_name).cloned() else { continue };
            let configured = old_config.and_then(|config| Some(&config.resources.get(&old_name)?.identity));
            let Some(identity) = configured.or_else(|| self.stored_identity_of(&old_name)) else { continue };

            let same = self.config.resources.iter().filter(|(_, new)| new.identity == *identity);
            for name in same.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
                self.store_disk_refusal(now, &name, refusal.clone());
                self.state.record(Record::Cleared { resource: old_name.clone() });
            }
        }
    }

    /// Returns the identity of a resource that may still be active somewhere under this name.
    pub(super) fn stored_identity_of(&self, name: &ResourceId) -> Option<&Identity> {
        let mut stored = self.state.candidates.iter();
        let (identity, _) = stored.find(|(_, hosts)| hosts.values().any(|at| at.spec.id == *name))?;
        Some(identity)
    }

    /// Allows starts again for each member whose disk has refused a start, if the member is running on a
    /// connected host. The disk is then in use by that host, and the start rule prevents a second mount on
    /// any other host.
    pub(super) fn clear_disk_refusals_of_running_members(&mut self, group: &Group) {
        for member in &group.members {
            if self.view().disk_refusal(member).is_some() && self.resources.running_on(member).is_some() {
                self.state.record(Record::Cleared { resource: member.clone() });
            }
        }
    }
}

/// Checks that the multi-mount protection of shared disks is turned on.
impl Engine {
    pub(super) fn configure_protection_checks(&mut self, now: Now) {
        self.protections.configure(&self.config);
        for host in self.hosts.keys().cloned().collect::<Vec<_>>() {
            self.schedule_protection_check(now, &host);
        }
    }

    /// Schedules a check of a host's disks and hostid for the near future.
    pub(super) fn schedule_protection_check(&mut self, now: Now, host: &HostId) {
        if self.needs_protection_check(host) {
            self.timers.set_if_earlier(Timer::Protection(host.clone()), now.mono + BATCH_DELAY);
        }
    }

    fn needs_protection_check(&self, host: &HostId) -> bool {
        let agent = self.hosts.get(host).and_then(|host| host.agent.as_ref());
        let can_check = self.hosts.is_up(host) && agent.is_some_and(|agent| agent.version >= CHECKS_DISKS);

        let view = self.view();
        can_check && self.groups.of_host(host).any(|group| view.shared_disks(group).next().is_some())
    }

    /// Queries a host for its hostid and for the multi-mount protection of its disks. A host that runs
    /// nothing is queried too, because it needs a hostid for a failover.
    pub(super) fn check_protection(&mut self, now: Now, host: &HostId) {
        if !self.needs_protection_check(host) {
            return;
        }

        let mut disks: Vec<Disk> = self.shared_disks_on(host).into_iter().map(|(_, disk)| disk).collect();
        disks.sort();
        disks.dedup();

        self.send_query(host, DiskQuery::Protection(disks).operation(), QueryOrigin::Protection);
        self.timers.set(Timer::Protection(host.clone()), now.mono + REFRESH_INTERVAL);
    }

    /// Handles the result of a check. For a disk that could not be read, the previous result remains.
    pub(super) fn protection_answered(
        &mut self,
        now: Now,
        host: &HostId,
        answer: Result<String, QueryError>,
    ) {
        let report = answer.ok().and_then(|answer| serde_json::from_str::<ProtectionReport>(&answer).ok());
        let Some(report) = report else {
            return self.timers.set_if_earlier(Timer::Protection(host.clone()), now.mono + RETRY_DELAY);
        };

        self.protections.hostid_read(host, report.hostid, now.wall);
        for (group, disk) in self.shared_disks_on(host) {
            if let Some((_, protection)) = report.disks.iter().find(|(read, _)| *read == disk) {
                self.protections.disk_read(group, disk, *protection, now.wall);
            }
        }
    }

    /// Returns the shared disks that are mounted or imported on a host. A disk is checked only on this host:
    /// another host cannot read the properties of the pool, and might cache blocks of the device.
    fn shared_disks_on(&self, host: &HostId) -> Vec<(GroupId, Disk)> {
        let view = self.view();
        let mut disks = Vec::new();
        for group in self.groups.of_host(host) {
            for (member, disk) in view.shared_disks(group) {
                if self.resources.running_on(member) == Some(host) {
                    disks.push((group.clone(), disk));
                }
            }
        }
        disks
    }
}
