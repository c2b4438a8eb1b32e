//! The current state of the site, computed from the responses of observers, managers and daemons without any
//! I/O. It is cheap to clone, so each page is rendered from a consistent snapshot.

pub(crate) mod activity;
pub(crate) mod checks;
pub(crate) mod daemon;
pub(crate) mod health;
pub(crate) mod interval;
pub(crate) mod manager;
pub(crate) mod outage;
pub(crate) mod policy;
pub(crate) mod quotas;
mod server;
pub(crate) mod slowdowns;
pub(crate) mod storage;
pub(crate) mod storms;
pub(crate) mod target;
#[cfg(test)]
pub(crate) mod tests;
pub(crate) mod volumes;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use coordinatool_base::host_name::is_same_host;
use coordinatool_ha_api::detailed_status::DetailedStatus;
use coordinatool_ha_api::status::GroupStatus;
use coordinatool_hsm_api::ApiStatus;
use coordinatool_observer_api::cluster::Pacemaker;
use coordinatool_observer_api::source_name;
pub use health::Health;
pub(crate) use server::LostConnection;
pub use server::Server;

use self::daemon::Daemon;
use self::health::reported::ReportedState;
use self::manager::Manager;
use self::target::{MountState, Target};
use crate::activity::names::Names;
use crate::events::{Event, Subsystem};
use crate::url::Url;

/// The connection state of an observer, manager or daemon.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum ConnectionState {
    #[default]
    NotPolled,
    Responding,
    /// The last poll failed with this error.
    Lost(String),
}

#[derive(Debug, Clone)]
pub(crate) struct MgsLocation {
    pub server: String,
    pub seen_at: u64,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Site {
    /// Servers by name.
    pub servers: BTreeMap<String, Arc<Server>>,
    /// Targets by name, including those that are not currently mounted on any server.
    pub targets: BTreeMap<String, Arc<Target>>,
    pub health: Arc<Health>,
    /// HA managers by address.
    pub managers: BTreeMap<String, Manager>,
    /// HSM daemons by address.
    pub daemons: BTreeMap<String, Daemon>,
    /// Policy engines by address, including the standbys.
    pub engines: BTreeMap<String, policy::Engine>,
    /// The growth of each OST's used space over the last week, in bytes per second.
    pub growth: Arc<HashMap<String, f64>>,
    pub storms: storms::Storms,
    pub exceeded_quotas: Arc<[quotas::ExceededQuotas]>,
    /// Where the MGS of each file system was last seen, by file system name.
    pub mgs_locations: BTreeMap<String, MgsLocation>,
    /// The cached names of users and clients.
    pub names: Names,
    /// The time up to which the history has been written.
    pub recorded: u64,
    /// Internal problems of the web UI, by affected part, such as `history` or `certificate`.
    pub internal_problems: BTreeMap<&'static str, String>,
}

impl Site {
    /// Stores a server's new state and updates its targets. Returns events for target moves, recoveries and
    /// client evictions.
    pub(crate) fn update_server(&mut self, name: &str, server: Arc<Server>, now: u64) -> Vec<Event> {
        self.mark_unreported_targets(name, &server);

        let mut events = Vec::new();
        if server.is_fresh(source_name::TARGETS) {
            for target in server.targets.values() {
                self.update_target(name, target, now, &mut events);
            }
            for file_system in &server.mgs_of {
                let location = MgsLocation { server: name.to_owned(), seen_at: server.targets_read_at };
                self.mgs_locations.insert(file_system.clone(), location);
            }
        }

        self.storms.update(name, &server);
        self.servers.insert(name.to_owned(), server);
        events
    }

    /// Updates the state of each target that was last on the server `name`, but is not in a current reading
    /// of that server.
    fn mark_unreported_targets(&mut self, name: &str, server: &Server) {
        let is_fresh = server.is_fresh(source_name::TARGETS);
        for target in self.targets.values_mut().filter(|target| target.server == name) {
            if is_fresh && server.targets.contains_key(target.name()) {
                continue;
            }
            let target = Arc::make_mut(target);
            target.state = if is_fresh { MountState::Unmounted } else { MountState::Unknown };
            // Clear the target's rates but keep its space usage.
            target.measure(None, None);
        }
    }

    /// Stores a target that `server` reports as mounted, and adds the events since its last reading.
    fn update_target(&mut self, server: &str, target: &Arc<Target>, now: u64, events: &mut Vec<Event>) {
        let name = target.name();
        if let Some(known) = self.targets.get(name) {
            if known.server == server {
                events.extend(target.eviction_event(known, now));
            } else if known.state == MountState::Mounted && known.since >= target.since {
                // For a few seconds after a move, both servers report the target. Keep the newer mount.
                return;
            } else if !known.server.is_empty() {
                let text = format!("from {} to {server}", known.server);
                events.push(Event::new(now, Subsystem::Lustre, name, "moved", text));
            }
            events.extend(target.recovery_event(known));
        }
        self.targets.insert(name.to_owned(), target.clone());
    }

    /// Returns whether every observer, manager and daemon has been polled at least once. Until then, a
    /// missing object may simply not have been reported yet.
    pub(crate) fn is_complete(&self) -> bool {
        let servers = self.servers.values().map(|server| &server.connection);
        let managers = self.managers.values().map(|manager| &manager.connection);
        servers
            .chain(managers)
            .chain(self.daemons.values().map(|daemon| &daemon.connection))
            .chain(self.engines.values().map(|engine| &engine.connection))
            .all(|connection| *connection != ConnectionState::NotPolled)
    }

    /// Returns the file systems that have targets, an HSM daemon or a policy engine, each with its targets.
    pub(crate) fn file_systems(&self) -> BTreeMap<&str, Vec<&Target>> {
        let mut all: BTreeMap<_, Vec<&Target>> =
            self.hsm().map(|(_, status)| (&*status.fsname, Vec::new())).collect();
        all.extend(self.engines.values().filter_map(|engine| Some((engine.fsname()?, Vec::new()))));
        for target in self.targets.values() {
            all.entry(&target.file_system).or_default().push(target);
        }
        all
    }

    /// Looks up a server by its full or short host name. Also returns the name under which it is stored.
    pub(crate) fn server(&self, name: &str) -> Option<(&str, &Server)> {
        let alike = || self.servers.iter().find(|(known, _)| is_same_host(known, name));
        self.servers.get_key_value(name).or_else(alike).map(|(name, server)| (name.as_str(), &**server))
    }

    /// Returns the file system of each target that these servers last reported.
    pub(crate) fn file_systems_on<'a>(&self, servers: impl IntoIterator<Item = &'a str>) -> Vec<&str> {
        let servers = servers.into_iter().filter_map(|name| self.server(name));
        servers.flat_map(|(_, server)| server.file_systems()).collect()
    }

    /// Returns the address and latest status of each HSM daemon.
    pub(crate) fn hsm(&self) -> impl Iterator<Item = (&str, &ApiStatus)> {
        self.daemons.iter().filter_map(|(at, daemon)| Some((at.as_str(), daemon.status.as_deref()?)))
    }

    /// Returns the address and latest status of the HSM daemon of a file system.
    pub(crate) fn hsm_of(&self, file_system: &str) -> Option<(&str, &ApiStatus)> {
        self.hsm().find(|(_, status)| status.fsname == file_system)
    }

    /// Returns the states that Lustre reports for a target. Without HSM, a stopped coordinator is normal.
    pub(crate) fn reported_states_of(&self, target: &Target) -> impl Iterator<Item = ReportedState> {
        let has_hsm = self.hsm_of(&target.file_system).is_some();
        let states = self.health.reported_states_of(target.name());
        states.filter(move |state| has_hsm || *state != ReportedState::CoordinatorOff)
    }

    /// Returns the address and latest status of each HA manager.
    pub(crate) fn clusters(&self) -> impl Iterator<Item = (&str, &DetailedStatus)> {
        self.managers.iter().filter_map(|(at, manager)| Some((at.as_str(), manager.status.as_deref()?)))
    }

    /// Returns the manager named by the URL parameter `at`, with its address. Without that parameter, returns
    /// the first manager.
    pub(crate) fn manager(&self, url: &Url) -> Option<(&str, &Manager)> {
        let found = match url.get("at") {
            "" => self.managers.first_key_value(),
            at => self.managers.get_key_value(at),
        };
        found.map(|(at, manager)| (at.as_str(), manager))
    }

    /// Returns the resource group that mounts a target.
    pub(crate) fn group_of(&self, target: &Target) -> Option<&GroupStatus> {
        self.clusters().flat_map(|(_, status)| &status.groups).find(|group| manager::mounts(group, target))
    }

    /// Returns whether a target is unmounted because an operator stopped it through a manager.
    pub(crate) fn is_stopped_deliberately(&self, target: &Target) -> bool {
        target.state != MountState::Mounted
            && self.managers.values().any(|manager| manager.is_down_deliberately(target))
    }

    /// Returns a target's failover servers: the other hosts of its resource group or, without a group, the
    /// other servers that see its disk.
    pub(crate) fn standby(&self, target: &Target) -> Vec<&str> {
        let mut hosts = match self.group_of(target) {
            Some(group) => manager::hosts(group).collect(),
            None => self.wwid_of(target).map(|wwid| self.servers_with_disk(wwid)).unwrap_or_default(),
        };
        hosts.retain(|host| !is_same_host(host, &target.server));
        hosts
    }

    fn wwid_of(&self, target: &Target) -> Option<&str> {
        let server = self.servers.get(&target.server)?;
        server.storage.device(target.facts.device.as_ref()?)?.wwid.as_deref()
    }

    fn servers_with_disk(&self, wwid: &str) -> Vec<&str> {
        let mut names = Vec::new();
        for (name, server) in &self.servers {
            if server.storage.devices.iter().any(|device| device.wwid.as_deref() == Some(wwid)) {
                names.push(name.as_str());
            }
        }
        names
    }

    /// Returns each Pacemaker cluster once, although every node reports it.
    pub(crate) fn pacemakers(&self) -> Vec<&Pacemaker> {
        let views = self
            .servers
            .values()
            .filter(|server| server.is_fresh(source_name::CLUSTER))
            .map(|server| &*server.pacemaker);
        let by_first_host =
            views.filter_map(|view| Some((view.hosts.iter().map(|host| &host.name).min()?, view)));
        by_first_host.collect::<BTreeMap<_, _>>().into_values().collect()
    }

    /// Predicts the number of days until the given OSTs together are full, from last week's growth. Returns
    /// `None` if they are not growing or if it takes three years or more.
    pub(crate) fn days_until_full(&self, targets: &[&Target]) -> Option<u64> {
        let osts = targets.iter().filter(|target| target.kind == crate::metrics::ObjectKind::Ost);
        let growth: f64 = osts.clone().filter_map(|target| self.growth.get(target.name())).sum();
        let available = osts
            .filter_map(|target| Some(target.facts.available_kilobytes? as f64))
            .reduce(|sum, available| sum + available)?
            * 1024.0;
        Some((available / growth) as u64 / crate::time::DAY).filter(|days| growth > 0.0 && *days < 3 * 365)
    }
}
