//! Applies a new configuration.

use coordinatool_base::time::Now;
use coordinatool_ha_api::ids::HostId;
use coordinatool_ha_model::config::{Config, FenceLevel};
use coordinatool_ha_model::protocol::Hello;

use super::machine::Engine;

impl Engine {
    /// Replaces the configuration, except for its etcd settings. Reconnects to each agent whose address or
    /// handshake settings have changed, and discards the reports of fence devices that were replaced.
    pub(super) fn reload(&mut self, now: Now, mut config: Config) {
        // A manager process keeps the store that it started with. New etcd settings need a restart.
        config.settings.etcd.clone_from(&self.config.settings.etcd);

        // Remember what the agents were told and which fence devices were used, to find the changes
        // afterwards.
        let old_hellos: Vec<(HostId, Hello)> =
            self.hosts.keys().map(|id| (id.clone(), self.hello(id))).collect();
        let old_devices: Vec<_> = self
            .hosts
            .iter()
            .map(|(id, host)| (id.clone(), host.config.as_ref().map(|config| config.fencing.clone())))
            .collect();

        // If a group's test has changed, discard the results of the old test.
        for (id, old) in &self.config.groups {
            if config.groups.get(id).is_none_or(|new| new.rules.test != old.rules.test) {
                self.eligibility.forget_group(id);
            }
        }

        self.leadership.configure(&config.settings);
        let old_config = std::mem::replace(&mut self.config, config);
        self.record_configuration();
        self.groups.configure(&self.config, now);
        // A fence agent may have been replaced, so find out again which agents need unfencing.
        self.fencing.forget_agent_needs();
        self.apply_configuration(now);
        self.configure_fencing(now);
        self.keep_refusals_of_renamed_resources(now, &old_config);

        // The agent takes its heartbeat interval and watchdog lease from the handshake, so repeat the
        // handshake.
        for (id, old_hello) in old_hellos {
            if self.hosts.contains_key(&id) && self.hello(&id) != old_hello {
                self.close_and_reconnect(now, &id, "reconnecting to send changed settings to the agent");
            }
        }

        for (id, fencing) in old_devices {
            self.discard_reports_of_replaced_devices(&id, fencing);
        }
        // Hosts may have new devices, or the manager may have left observe mode.
        self.unfence_all(now);
    }

    /// Discards the reports of a host's fence devices if the configuration has replaced those devices.
    fn discard_reports_of_replaced_devices(&mut self, id: &HostId, before: Option<Vec<FenceLevel>>) {
        let Some(host) = self.hosts.get(id) else { return };
        if host.config.as_ref().map(|config| &config.fencing) == before.as_ref() {
            return;
        }
        self.hosts.fence_devices_replaced(id);
        self.fencing.devices_replaced(id);
        self.query_machine_uuids(id);
    }
}
