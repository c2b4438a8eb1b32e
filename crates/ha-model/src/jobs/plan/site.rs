//! Plans the shutdown and the start of the whole site.

use std::collections::BTreeMap;

use coordinatool_ha_api::events::EventKind;
use coordinatool_ha_api::ids::{HostId, ResourceId};

use super::{Planned, Planner, RANKS, is_new, new_pools, stop_stage};
use crate::command::Denied;
use crate::config::{Config, Group, with_ancestors};
use crate::file_system::Target;
use crate::jobs::job::{Job, JobGoal};
use crate::state::State;

/// Returns whether an operator has stopped this resource itself, and not just one of its ancestors.
pub fn has_own_stop(id: &ResourceId, config: &Config, state: &State) -> bool {
    // A group has the name of its root.
    let is_stopped_root = config.groups.contains_key(id.as_str())
        && state.groups.get(id.as_str()).is_some_and(|flags| flags.stopped);
    is_stopped_root || state.stopped.contains(id)
}

/// Returns whether a site shutdown, and no other command, keeps a resource stopped.
pub fn starts_with_site(id: &ResourceId, config: &Config, state: &State) -> bool {
    let is_stopped_with_site = |id: &ResourceId| state.stopped_with_site.contains(id.as_str());

    with_ancestors(config, id).any(is_stopped_with_site)
        && with_ancestors(config, id).filter(|id| has_own_stop(id, config, state)).all(is_stopped_with_site)
}

impl<'a> Planner<'a> {
    /// Returns the groups that a site shutdown or start acts on, with their targets. Clones are skipped,
    /// because they stop with their hosts. Groups that are configured as stopped or are not in service are
    /// skipped too.
    fn groups(&self) -> impl Iterator<Item = (&'a Group, Vec<&'a Target>)> {
        let mut targets = BTreeMap::<_, Vec<&Target>>::new();
        for (_, target) in self.targets() {
            let resource = self.config.resources.get(&target.resource);
            targets.entry(resource.map(|resource| &resource.group)).or_default().push(target);
        }
        let groups =
            self.config.groups.values().filter(|group| group.clone_of.is_none() && !group.rules.is_stopped());
        let groups =
            groups.map(move |group| (&**group, targets.remove(&Some(&group.id)).unwrap_or_default()));
        let new_pools = new_pools(self.config, &self.zpools, self.state);
        groups.filter_map(move |(group, mut targets)| {
            // Ignore new ZFS targets: the group of a pool that is in service can run without them.
            targets.retain(|target| target.zpool().is_none() || !is_new(target, self.state));
            let is_new_group = new_pools.contains(group.id.as_str())
                || targets.iter().any(|target| is_new(target, self.state));
            if is_new_group { None } else { Some((group, targets)) }
        })
    }

    /// Plans a site shutdown. Groups without targets stop first, because they may use a file system.
    pub(super) fn shut_down(&self, except: &[HostId]) -> Result<Planned, Denied> {
        let hosts = self.hosts_except(except)?;

        let mut jobs = Vec::new();
        for (group, targets) in self.groups() {
            let stage = targets.into_iter().map(stop_stage).min().map_or(0, |stage| stage + 1);
            jobs.push(Job::new(
                &group.id,
                stage,
                JobGoal::Stopped { resource: group.root.clone(), with_site: true },
            ));
        }
        jobs.extend(hosts.into_iter().map(|host| Job::new(host, RANKS + 1, JobGoal::Off)));

        let mut planned = Planned::new(EventKind::SiteShutdown, "cluster", jobs);
        planned.notes.extend(except.iter().map(|host| format!("{host} stays on")));

        // The manager neither imports nor exports such a pool. Without an export, only the same host can import
        // it again without force.
        let pool_notes = new_pools(self.config, &self.zpools, self.state).into_iter().map(|pool| {
            format!(
                "{pool} is not in service and is not exported; if it is imported, run `zpool export {pool}`"
            )
        });
        planned.notes.extend(pool_notes);
        Ok(Planned { what: "site shutdown".to_owned(), ..planned })
    }

    pub(super) fn start(&self, except: &[HostId]) -> Result<Planned, Denied> {
        let on = self.hosts_except(except)?.into_iter().map(|host| Job::new(host, 0, JobGoal::On));
        let mut jobs: Vec<Job> = on.collect();

        for (group, targets) in self.groups() {
            let stage = targets.iter().map(|target| target.rank()).min().unwrap_or(RANKS);
            for member in group.members.iter().filter(|id| starts_with_site(id, self.config, self.state)) {
                let target = targets.iter().find(|target| target.resource == *member);
                let goal = JobGoal::Running(member.clone());

                if self.state.stopped_with_site.contains(member.as_str()) {
                    jobs.push(Job::new(member, stage + 1, goal));
                } else if let Some(target) =
                    target.filter(|target| !self.state.retired.contains(&target.name))
                {
                    // The job that starts a pool's group is done as soon as the pool is imported. So each target in
                    // the pool needs a separate job.
                    jobs.push(Job::new(&target.name, RANKS + 2, goal));
                }
            }
        }

        let planned = Planned::new(EventKind::SiteStart, "cluster", jobs);
        Ok(Planned { what: "site start".to_owned(), ..planned })
    }
}
