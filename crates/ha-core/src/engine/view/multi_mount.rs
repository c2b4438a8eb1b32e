//! Reports disks whose multi-mount protection has refused a start, and shared disks that have no such
//! protection.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_ha_api::alert::DetailedAlert;
use coordinatool_ha_api::ids::{GroupId, HostId, ResourceId};
use coordinatool_ha_api::status::{AlertKind, Failure};
use coordinatool_ha_model::config::Group;
use coordinatool_ha_model::multi_mount::Disk;

use super::View;

impl<'a> View<'a> {
    /// Returns the members of a group that have a target or pool, if more than one host can run the group.
    pub(crate) fn shared_disks(
        &self,
        id: &GroupId,
    ) -> impl Iterator<Item = (&'a ResourceId, Disk)> + use<'a> {
        let config = self.config;
        let group = config.groups.get(id).filter(|group| group.hosts().nth(1).is_some());
        let members = group.into_iter().flat_map(|group| &group.members);
        members.filter_map(|member| Some((member, Disk::of_target(&config.resources.get(member)?.spec)?)))
    }

    /// Returns the refusal by a resource's disk that blocks its start.
    pub(crate) fn disk_refusal(&self, resource: &ResourceId) -> Option<&'a Failure> {
        self.state.failures.get(resource)?.iter().rfind(|failure| failure.is_refused_start())
    }

    pub(crate) fn has_disk_refusal(&self, id: &GroupId) -> bool {
        let group = self.config.groups.get(id);
        group.is_some_and(|group| group.members.iter().any(|member| self.disk_refusal(member).is_some()))
    }

    pub(crate) fn multi_mount_alerts(&self) -> Vec<DetailedAlert> {
        let mut alerts = self.refusal_alerts();
        alerts.extend(self.unprotected_disk_alerts());
        alerts.extend(self.hostid_alerts());
        alerts
    }

    /// Returns an alert for each start that a disk has refused. These alerts suggest no command, because
    /// `clear` is safe only after the operator has dealt with the host that uses the disk.
    fn refusal_alerts(&self) -> Vec<DetailedAlert> {
        let mut alerts = Vec::new();
        for name in self.state.failures.keys() {
            let Some(refusal) = self.disk_refusal(name) else { continue };
            let object = match self.config.resources.get(name) {
                Some(resource) => resource.group.as_str(),
                // The refusal of a removed resource matters only while it casts doubt on a host.
                None if self.hosts.keys().any(|host| self.disk_used_by(host) == Some(name)) => name.as_str(),
                None => continue,
            };
            let text = self.why_given_up(name).to_string();
            let alert = DetailedAlert::new(AlertKind::DiskInUse, object, text, refusal.at);
            alerts.push(alert.with_detail(name.as_str()));
        }
        alerts
    }

    fn unprotected_disk_alerts(&self) -> Vec<DetailedAlert> {
        let mut alerts = Vec::new();
        for ((group, disk), since) in self.protections.unprotected() {
            // A reload may have replaced the disk, or removed the group's failover hosts.
            if !self.shared_disks(group).any(|(_, shared)| shared == *disk) {
                continue;
            }

            let (name, remedy) = match disk {
                Disk::Device(device) => {
                    (device, format!("stop the target and run `tune2fs -O mmp {device}`"))
                }
                Disk::Pool(pool) => (pool, format!("run `zpool set multihost=on {pool}` on its host")),
            };
            let text = format!("{disk} has no multi-mount protection; {remedy}");
            let alert = DetailedAlert::new(AlertKind::DiskUnprotected, group.as_str(), text, since.0);
            alerts.push(alert.with_detail(name));
        }
        alerts
    }

    fn hostid_alerts(&self) -> Vec<DetailedAlert> {
        if self.protections.hostids().is_empty() {
            return Vec::new();
        }

        // The map merges the alerts of groups that have the same hosts.
        let mut alerts = BTreeMap::new();
        for (id, group) in &self.config.groups {
            if self.shared_disks(id).any(|(_, disk)| matches!(disk, Disk::Pool(_))) {
                alerts
                    .extend(self.hostid_alerts_of(group).into_iter().map(|alert| (alert.id.clone(), alert)));
            }
        }
        alerts.into_values().collect()
    }

    /// Returns alerts for the hosts of a group whose hostid is missing or not unique. A host without a hostid
    /// cannot import a protected pool. A host that has the same hostid as the host that is using a pool
    /// imports the pool without any check (`spa_activity_check_required` in OpenZFS).
    fn hostid_alerts_of(&self, group: &Group) -> Vec<DetailedAlert> {
        let mut alerts = Vec::new();
        let mut owners: BTreeMap<u32, &HostId> = BTreeMap::new();
        for host in group.hosts().collect::<BTreeSet<_>>() {
            let Some(hostid) = self.protections.hostids().get(host) else { continue };
            let owner = *owners.entry(hostid.value).or_insert(host);
            let since = hostid.since.0;

            if hostid.value == 0 {
                let text = "the host has no hostid, which ZFS needs for multi-mount protection; run \
                            `zgenhostid` there";
                alerts.push(DetailedAlert::new(AlertKind::DiskUnprotected, host.as_str(), text, since));
            } else if owner != host {
                let text = format!(
                    "the host has the same hostid as {owner}, so ZFS lets both import a pool at the same \
                     time; give this host a new hostid with `zgenhostid -f`"
                );
                let alert = DetailedAlert::new(AlertKind::DiskUnprotected, host.as_str(), text, since);
                alerts.push(alert.with_detail(owner.as_str()));
            }
        }
        alerts
    }
}
