//! Maps client certificates to permissions on the HA manager's API.

use coordinatool_base::config::Permission;
use coordinatool_base::error::Result;
use coordinatool_ha_model::config::Settings;
use coordinatool_http::grant::{Grant, no_role};
use coordinatool_http::remote::{Decision, Rules};
use coordinatool_tls::pki::{Peer, Role};

use crate::handle::Manager;

impl Rules for Manager {
    async fn decide(&self, peer: &Peer) -> Decision {
        match self.config().await {
            Ok(config) => grant(peer, &config.settings).map_err(|error| error.to_string()).into(),
            Err(stopping) => Decision::Unavailable(stopping.into()),
        }
    }
}

/// The rules of a standby. Over TLS it only reports the leader's address, to the holder of any valid
/// certificate.
#[derive(Debug, Clone, Copy)]
pub(super) struct StandbyRules;

impl Rules for StandbyRules {
    async fn decide(&self, _: &Peer) -> Decision {
        Decision::Public
    }
}

fn grant(peer: &Peer, settings: &Settings) -> Result<Grant> {
    if let Some(name) = settings.barred.iter().find(|name| peer.names.contains(*name)) {
        return Err(format!("{name} is barred (listed in `cluster.barred`)").into());
    }

    let permission = match peer.role {
        Some(Role::Admin) => Permission::Administer,
        // A standby forwards the commands of its local administrator. This grants no new power, because its
        // certificate could also control the agents directly.
        Some(Role::Manager) if settings.etcd.is_some() => Permission::Administer,
        Some(Role::ReadOnly) => Permission::Read,
        Some(Role::Web) => settings.web,
        _ => return Err(no_role(peer).into()),
    };
    Ok(Grant::new(permission, &settings.cluster))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn permission(role: Role, settings: &Settings) -> Option<Permission> {
        let peer = Peer { names: ["p".to_owned()].into(), role: Some(role), ..Peer::default() };
        grant(&peer, settings).ok().map(|grant| grant.permission())
    }

    #[test]
    fn each_role_has_its_permission_unless_it_is_barred() {
        for role in Role::ALL {
            let expected = match role {
                Role::Admin => Some(Permission::Administer),
                Role::ReadOnly | Role::Web => Some(Permission::Read),
                Role::Server | Role::Agent | Role::Manager | Role::Mover => None,
            };
            assert_eq!(permission(role, &Settings::default()), expected, "{role}");
            let barred = Settings { barred: vec!["p".into()], ..Settings::default() };
            assert_eq!(permission(role, &barred), None, "{role}");
        }
    }

    #[test]
    fn the_web_ui_has_the_configured_permission() {
        for web in [Permission::Read, Permission::Operate, Permission::Administer] {
            assert_eq!(permission(Role::Web, &Settings { web, ..Settings::default() }), Some(web));
        }
    }
}
