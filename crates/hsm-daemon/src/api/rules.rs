//! Maps client certificates to permissions on the HSM daemon's API.

use std::sync::Arc;

use coordinatool_base::config::Permission;
use coordinatool_http::access::Access;
use coordinatool_http::grant::{Grant, no_role};
use coordinatool_http::remote::{Decision, Rules};
use coordinatool_tls::pki::{Peer, Role};

use crate::security::policy::AccessDenied;
use crate::security::{Credentials, Policy};

/// The only API paths that an HA manager's certificate may use. This restriction does not apply if a `role`
/// line names the certificate.
const MANAGER_PATHS: &[&str] = &["/api/v1/hsm/drain", "/api/v1/hsm/undrain", "/api/v1/hsm/reconcile/run"];

/// The daemon's current policy, and the name of its file system.
#[derive(Debug, Clone)]
pub(super) struct DaemonRules {
    pub credentials: Credentials,
    pub fsname: Arc<str>,
}

impl Rules for DaemonRules {
    async fn decide(&self, peer: &Peer) -> Decision {
        let peer = self.credentials.with_effective_role(peer.clone());
        grant(&peer, &self.credentials.policy(), &self.fsname).map_err(|denied| denied.to_string()).into()
    }
}

/// Why a certificate gives no permission on the API.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
enum Denied {
    #[error(transparent)]
    NoAccess(#[from] AccessDenied),
    #[error("{}", no_role(.0))]
    Mover(Box<Peer>),
}

/// Returns the permission of a certificate's holder. `role NAME ROLE` lines apply here too, but cannot give
/// the web UI more than its configured permission.
fn grant(peer: &Peer, policy: &Policy, fsname: &str) -> Result<Grant, Denied> {
    if peer.role == Some(Role::Manager) && !peer.names.iter().any(|name| policy.roles.contains_key(name)) {
        return Ok(Grant::for_paths(MANAGER_PATHS));
    }
    let permission = match policy.access_of_certificate(peer)? {
        _ if peer.role == Some(Role::Web) => policy.web,
        Access::Admin => Permission::Administer,
        Access::ReadOnly => Permission::Read,
        Access::Mover => return Err(Denied::Mover(Box::new(peer.clone()))),
    };
    Ok(Grant::new(permission, fsname))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_role_has_its_permission_unless_it_is_barred() {
        for role in Role::ALL {
            let peer = Peer { names: ["p".to_owned()].into(), role: Some(role), ..Peer::default() };
            let permission = |policy| grant(&peer, &policy, "fs").ok().map(|grant| grant.permission());
            let expected = match role {
                Role::Admin => Some(Permission::Administer),
                Role::ReadOnly | Role::Web | Role::Manager | Role::Server => Some(Permission::Read),
                Role::Agent | Role::Mover => None,
            };
            assert_eq!(permission(Policy::default()), expected, "{role}");
            let barred = Policy { roles: [("p".into(), None)].into(), ..Policy::default() };
            assert_eq!(permission(barred), None, "{role}");
        }
    }
}
