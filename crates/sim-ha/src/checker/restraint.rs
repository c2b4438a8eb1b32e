//! Restraint: no host loses its power unless a target must move, and never during its maintenance.

use coordinatool_ha_core::engine::Effect;
use coordinatool_ha_model::config::FenceDevice;
use coordinatool_ha_model::fencing::DeviceAction;

use super::fencing::FenceOrigin;
use crate::world::World;
use crate::{Check, Exemption};

impl World {
    /// Checks each decision to switch a fence device off.
    pub(super) fn check_restraint(&mut self, manager: usize, effects: &[Effect]) {
        for effect in effects {
            let Effect::CallDevice { host: id, device, action: DeviceAction::Off, .. } = effect else {
                continue;
            };
            let host = self.number_of(id);
            self.observe_power_off_order(host);
            self.check_right_machine(manager, host, device);

            let mut attempts = self.checker.managers[manager].open.values().filter(|it| it.host == *id);
            if !attempts.any(|attempt| attempt.origin == Some(FenceOrigin::Operator)) {
                self.check_maintenance_is_respected(manager, host);
                self.check_power_off_is_needed(host);
            }
        }
    }

    /// Checks that a device does not switch another machine, if anything has shown that it would.
    fn check_right_machine(&mut self, manager: usize, host: usize, device: &FenceDevice) {
        let connection = self.connection_of(device);
        Check::OnlyTheNamedHostLosesPower.reached();
        if connection.plug != host
            && !Exemption::WrongMachinePoweredOff.count_if(!self.is_exposed(manager, host, connection.outlet))
        {
            self.fail(
                Check::OnlyTheNamedHostLosesPower,
                format!("h{host} is fenced with a device that is known to control h{}", connection.plug),
            );
        }
    }

    fn check_maintenance_is_respected(&mut self, manager: usize, host: usize) {
        Check::HostInMaintenanceKeepsPower.reached();
        if self.checker.managers[manager].evidence.is_in_maintenance(host, self.now) {
            self.fail(
                Check::HostInMaintenanceKeepsPower,
                format!("h{host} is fenced during its maintenance"),
            );
        }
    }

    /// Checks that one of the host's groups is not running well elsewhere. This is checked only in outages. In
    /// other runs, lying scripts can make a running group appear to be down.
    fn check_power_off_is_needed(&mut self, host: usize) {
        if self.outage.is_none() || self.faults_over {
            return;
        }

        let groups = self.scenario.config.groups.values();
        let is_needed = groups.filter(|group| self.hosts_of(group).contains(&host)).any(|group| {
            let is_here = self.volumes_of(group).iter().any(|it| self.hosts[host].active.contains_key(it));
            is_here || !self.server_of(group).is_some_and(|server| self.has_reachable_agent(server))
        });

        Check::PowerOffIsNeeded.reached();
        if !is_needed {
            self.fail(
                Check::PowerOffIsNeeded,
                format!("h{host} is fenced although its groups run elsewhere"),
            );
        }
    }
}
