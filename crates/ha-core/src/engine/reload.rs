//! Applies a new configuration.

use coordinatool_base::time::Now;
use coordinatool_ha_api::ids::HostId;
use coordinatool_ha_model::config::Config;
use coordinatool_ha_model::file_system::zfs::attribute::Zpools;
use coordinatool_ha_model::protocol::Hello;
use coordinatool_ha_model::storage;

use super::machine::Engine;

impl Engine {
    /// Replaces the configuration, except for its etcd settings. Reconnects to each agent whose address or
    /// handshake settings have changed, and discards the reports of fence devices that were replaced.
    pub(super) fn reload(&mut self, now: Now, mut config: Config) {
        // A manager process keeps the store that it started with. New etcd settings need a restart.
        config.settings.etcd.clone_from(&self.config.settings.etcd);

        // Remember what the agents were told, to find the changes afterwards.
        let old_hellos: Vec<(HostId, Hello)> =
            self.hosts.keys().map(|id| (id.clone(), self.hello(id))).collect();

        // If a group's test has changed, discard the results of the old test.
        for (id, old) in &self.config.groups {
            if config.groups.get(id).is_none_or(|new| new.rules.test != old.rules.test) {
                self.eligibility.forget_group(id);
            }
        }

        let out_of_use = self.view().resources_out_of_use();
        self.leadership.configure(&config.settings);
        self.zpools = Zpools::of(&config);
        let old_config = std::mem::replace(&mut self.config, config);
        self.record_configuration();
        self.groups.configure(&self.config, now);
        self.apply_configuration(now, Some(&old_config));
        self.mark_dropped_targets(|name| {
            old_config.resources.contains_key(name) && !out_of_use.contains(name)
        });
        self.keep_refusals_of_renamed_resources(now, Some(&old_config));

        // The agent takes its heartbeat interval and watchdog lease from the handshake, so repeat the
        // handshake.
        for (id, old_hello) in old_hellos {
            if self.hosts.contains_key(&id) && self.hello(&id) != old_hello {
                self.close_and_reconnect(now, &id, "reconnecting to send changed settings to the agent");
            }
        }

        self.probe_removed_targets(now);
        self.reconfigure_fencing(now, &old_config);
        self.schedule_maintenance(now);
    }

    /// The probes drop the stored candidates at once. A restart would take a stopped target for a lost one.
    fn probe_removed_targets(&mut self, now: Now) {
        let removed =
            self.resources.iter().filter(|(_, one)| !one.is_configured && storage::is_target(&one.spec));
        for definition in removed.map(|(id, _)| *id).collect::<Vec<_>>() {
            for host in self.resources.candidate_hosts(definition) {
                self.probe(now, definition, &host);
            }
        }
    }
}
