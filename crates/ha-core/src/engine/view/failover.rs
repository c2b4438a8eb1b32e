//! Alerts for running groups that have no usable failover host, so that operators can fix this before a
//! failure.

use std::collections::BTreeMap;

use coordinatool_base::time::Now;
use coordinatool_ha_model::ids::{GroupId, HostId};
use coordinatool_ha_model::status::{Alert, AlertKind, Phase};

use super::View;
use super::placement::Obstacle;

/// The maximum number of groups, and of reasons, listed in one alert.
const MAX_LISTED: usize = 8;

impl View<'_> {
    /// Returns one alert for each set of groups that share a host and the reasons why they cannot fail over.
    pub fn without_failover(&self, now: Now) -> Vec<Alert> {
        let mut found: BTreeMap<(HostId, Vec<Obstacle>), Vec<&GroupId>> = BTreeMap::new();
        for group in self
            .config
            .groups
            .values()
            .filter(|group| !group.failover.is_empty() && group.rules.together_with.is_none())
        {
            let runs = self.groups.get(&group.id).is_some_and(|entry| entry.phase == Phase::Running);
            if !runs || !self.acts() || !self.is_managed(&group.id) {
                continue;
            }
            let Some(location) = self.location(group) else { continue };
            let others = group.hosts().filter(|host| **host != location);
            let obstacles: Result<Vec<Obstacle>, ()> =
                others.map(|host| self.can_run_on(now, group, host).err().ok_or(())).collect();
            if let Ok(obstacles) = obstacles {
                found.entry((location, obstacles)).or_default().push(&group.id);
            }
        }
        let alert = |((host, obstacles), groups): ((HostId, Vec<Obstacle>), Vec<&GroupId>)| {
            let mut names: Vec<String> = groups.iter().take(MAX_LISTED).map(ToString::to_string).collect();
            if groups.len() > MAX_LISTED {
                names.push(format!("{} others", groups.len() - MAX_LISTED));
            }
            let why: Vec<String> = obstacles.iter().take(MAX_LISTED).map(ToString::to_string).collect();
            let text = format!("no failover host is available for {}: {}", names.join(", "), why.join(", "));
            // The alert began no earlier than the last state change of any host that could run these groups.
            let hosts =
                groups.iter().filter_map(|id| self.config.groups.get(*id)).flat_map(|group| group.hosts());
            let changes = hosts.filter_map(|id| self.hosts.get(id)).map(|entry| entry.since.0);
            let since = changes.max().unwrap_or(self.leadership.begun_at());
            Alert::new(AlertKind::NoFailoverHost, host.as_str(), text, since)
                .with_command(obstacles.iter().find_map(Obstacle::command))
        };
        found.into_iter().map(alert).collect()
    }
}
