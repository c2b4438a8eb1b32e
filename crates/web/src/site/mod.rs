//! What is known of the site now. Pure: answers in, state out. Cheap to clone, so that each page is made of one moment.

pub(crate) mod activity;
pub(crate) mod daemon;
pub(crate) mod manager;
pub(crate) mod report;
mod server;
pub(crate) mod storage;
pub(crate) mod target;
#[cfg(test)]
pub(crate) mod tests;
pub(crate) mod volumes;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use coordinatool_base::host_name::is_same_host;
use coordinatool_ha_model::status::{GroupStatus, Status};
use coordinatool_hsm_core::ops;
pub use server::Server;

use self::daemon::Daemon;
use self::manager::Manager;
use self::report::Pacemaker;
use self::target::{State, Target};
use crate::address::Address;
use crate::events::{Event, Part};

/// Whether an observer, manager or daemon answers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum Contact {
    #[default]
    NotAsked,
    Answers,
    /// With the reason.
    Lost(String),
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Site {
    /// By name.
    pub servers: BTreeMap<String, Arc<Server>>,
    /// By name, with those that no server has now.
    pub targets: BTreeMap<String, Arc<Target>>,
    /// By address.
    pub managers: BTreeMap<String, Manager>,
    /// By address.
    pub daemons: BTreeMap<String, Daemon>,
    /// Bytes by which each OST has grown in a second, over the last week.
    pub growth: Arc<HashMap<String, f64>>,
    /// Up to when the history is written.
    pub recorded: u64,
    /// What is wrong with the page itself, by what it is about.
    pub troubles: BTreeMap<&'static str, String>,
}

impl Site {
    /// Takes a server's new state. Returns what has happened to targets.
    pub fn update_server(&mut self, name: &str, server: Arc<Server>, now: u64) -> Vec<Event> {
        let is_fresh = server.is_fresh("targets");
        for target in self.targets.values_mut().filter(|target| target.server == name) {
            if !is_fresh || !server.targets.contains_key(target.name()) {
                let target = Arc::make_mut(target);
                target.state = if is_fresh { State::Unmounted } else { State::Unknown };
                // It does nothing, and still has its data.
                target.measure(None, None);
            }
        }
        let mut events = Vec::new();
        for (id, target) in server.targets.iter().filter(|_| is_fresh) {
            let mut tell = |what, text| events.push(Event::new(now, Part::Lustre, id, what, text));
            match self.targets.get(id) {
                Some(known) if known.server == name => {
                    let counts = target.facts.evictions.zip(known.facts.evictions);
                    if let Some((count, before)) = counts.filter(|(count, before)| count > before) {
                        tell(
                            "evicted",
                            format!(
                                "{} of its clients; the kernel's log on {name} names them",
                                count - before
                            ),
                        );
                    }
                }
                // For some seconds after a move both servers tell of it.
                Some(known) if known.state == State::Mounted && known.since >= target.since => continue,
                Some(known) if !known.server.is_empty() => {
                    tell("moved", format!("from {} to {name}", known.server))
                }
                _ => {}
            }
            self.targets.insert(id.clone(), target.clone());
        }
        self.servers.insert(name.to_owned(), server);
        events
    }

    /// Whether everybody has been asked once. Until then, what is not known may yet be there.
    pub fn is_complete(&self) -> bool {
        let servers = self.servers.values().map(|server| &server.contact);
        let managers = self.managers.values().map(|manager| &manager.contact);
        servers
            .chain(managers)
            .chain(self.daemons.values().map(|daemon| &daemon.contact))
            .all(|contact| *contact != Contact::NotAsked)
    }

    /// The file systems that have targets or an HSM daemon, each with its targets.
    pub fn file_systems(&self) -> BTreeMap<&str, Vec<&Target>> {
        let mut all: BTreeMap<_, Vec<&Target>> =
            self.hsm().map(|(_, status)| (&*status.fsname, Vec::new())).collect();
        for target in self.targets.values() {
            all.entry(&target.file_system).or_default().push(target);
        }
        all
    }

    /// A server by its full or its short name, with the name that it has here.
    pub fn server(&self, name: &str) -> Option<(&str, &Server)> {
        let alike = || self.servers.iter().find(|(known, _)| is_same_host(known, name));
        self.servers.get_key_value(name).or_else(alike).map(|(name, server)| (name.as_str(), &**server))
    }

    /// The last status of each HSM daemon, with its address.
    pub fn hsm(&self) -> impl Iterator<Item = (&str, &ops::Status)> {
        self.daemons.iter().filter_map(|(at, daemon)| Some((at.as_str(), daemon.status.as_deref()?)))
    }

    /// The last status of each HA manager, with its address.
    pub fn clusters(&self) -> impl Iterator<Item = (&str, &Status)> {
        self.managers.iter().filter_map(|(at, manager)| Some((at.as_str(), manager.status.as_deref()?)))
    }

    /// The manager that an address names with `at`, or else the first, with its address.
    pub fn manager(&self, address: &Address) -> Option<(&str, &Manager)> {
        let found = match address.get("at") {
            "" => self.managers.first_key_value(),
            at => self.managers.get_key_value(at),
        };
        found.map(|(at, manager)| (at.as_str(), manager))
    }

    /// The resource group that mounts a target.
    pub fn group_of(&self, target: &Target) -> Option<&GroupStatus> {
        self.clusters().flat_map(|(_, status)| &status.groups).find(|group| manager::mounts(group, target))
    }

    /// Whether a target is not mounted because an operator has stopped it through a manager.
    pub fn is_stopped_deliberately(&self, target: &Target) -> bool {
        target.state != State::Mounted
            && self.managers.values().any(|manager| manager.is_down_deliberately(target))
    }

    /// Servers that could take a target: those of its resource group, or else those that see its disk.
    pub fn standby(&self, target: &Target) -> Vec<&str> {
        let by_disk = || {
            let wwid = self
                .servers
                .get(&target.server)?
                .storage
                .device(target.facts.device.as_ref()?)?
                .wwid
                .as_ref()?;
            let sees = |server: &Server| {
                server.storage.devices.iter().any(|device| device.wwid.as_ref() == Some(wwid))
            };
            Some(
                self.servers
                    .iter()
                    .filter(|(_, server)| sees(server))
                    .map(|(name, _)| name.as_str())
                    .collect(),
            )
        };
        let mut hosts: Vec<_> = self
            .group_of(target)
            .map(|group| manager::hosts(group).collect())
            .or_else(by_disk)
            .unwrap_or_default();
        hosts.retain(|host| !is_same_host(host, &target.server));
        hosts
    }

    /// Each cluster of Pacemaker once, though all of its hosts tell of it.
    pub fn pacemakers(&self) -> Vec<&Pacemaker> {
        let views = self
            .servers
            .values()
            .filter(|server| server.is_fresh("cluster"))
            .map(|server| &*server.pacemaker);
        let by_first_host =
            views.filter_map(|view| Some((view.hosts.iter().map(|host| &host.name).min()?, view)));
        by_first_host.collect::<BTreeMap<_, _>>().into_values().collect()
    }

    /// In how many days some OSTs are full together, if they go on as in the last week and that is within three years.
    pub fn days_until_full(&self, targets: &[&Target]) -> Option<u64> {
        let osts = targets.iter().filter(|target| target.kind == crate::figures::Kind::Ost);
        let growth: f64 = osts.clone().filter_map(|target| self.growth.get(target.name())).sum();
        let room =
            osts.filter_map(|target| target.facts.available_kilobytes).reduce(|sum, room| sum + room)?
                * 1024.0;
        Some((room / growth) as u64 / crate::time::DAY).filter(|days| growth > 0.0 && *days < 3 * 365)
    }
}
