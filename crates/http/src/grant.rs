//! Authorizes the API requests of a certificate holder, without any I/O. The result is either a refusal, or
//! the caller's name for the history of actions.

use axum::http::{HeaderMap, Method};
use coordinatool_base::config::Permission;
use coordinatool_tls::pki::{Peer, Role};

/// The header in which the web UI or a standby manager names the user on whose behalf it acts.
pub const USER: &str = "Coordinatool-User";
/// The header that confirms an action that requires the role `admin`. The user types the name of the action's
/// object, and the web UI sends that name in this header.
const CONFIRM: &str = "Coordinatool-Confirm";
const MAX_USER_BYTES: usize = 128;

/// The permission that a certificate has on one API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Grant {
    permission: Permission,
    /// The name of the cluster or file system that this API serves.
    subject: String,
    /// If set, the holder may use these paths and no others, regardless of `permission`.
    paths: Option<&'static [&'static str]>,
}

/// The reason why a [`Grant`] does not allow a request. `holder` lists the names in the certificate.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Refusal {
    #[error("the certificate of {holder} allows only {}", allowed.join(", "))]
    OtherPath { holder: String, allowed: &'static [&'static str] },
    #[error(
        "this action requires the role {required}, but the certificate of {holder} is limited to the role \
         {granted}"
    )]
    RoleTooLow { holder: String, required: Permission, granted: Permission },
    #[error("the header {USER} must name the user on whose behalf the request is made")]
    NoUser,
    #[error("the web UI may only perform actions under /api/v1")]
    OutsideApi,
    #[error("this action must be confirmed by typing {object:?} (sent in the header {CONFIRM})")]
    NotConfirmed { object: String },
}

impl Grant {
    /// Creates a grant for the API of `subject`, which is the name of the cluster or of the file system.
    pub fn new(permission: Permission, subject: &str) -> Self {
        Self { permission, subject: subject.to_owned(), paths: None }
    }

    /// Creates a grant for a service that may use only these paths.
    pub fn for_paths(paths: &'static [&'static str]) -> Self {
        Self { permission: Permission::Read, subject: String::new(), paths: Some(paths) }
    }

    /// Returns the highest permission that the certificate holder has.
    pub fn permission(&self) -> Permission {
        self.permission
    }

    /// Authorizes a request. Returns the name under which the service records the caller's actions, or the
    /// reason for the refusal.
    pub(super) fn admit(
        &self,
        peer: &Peer,
        method: &Method,
        path: &str,
        headers: &HeaderMap,
    ) -> Result<String, Refusal> {
        // A grant for specific paths allows only those, regardless of the method and of `permission`.
        if let Some(allowed) = self.paths {
            if !allowed.contains(&path) {
                return Err(Refusal::OtherPath { holder: peer.to_string(), allowed });
            }
            return Ok(format!("{peer} (certificate)"));
        }

        let segments: Vec<&str> = path.strip_prefix("/api/v1/").unwrap_or_default().split('/').collect();
        let only_reads = matches!(*method, Method::GET | Method::HEAD);
        let required = if only_reads { Permission::Read } else { required_permission(&segments) };
        if required > self.permission {
            return Err(Refusal::RoleTooLow { holder: peer.to_string(), required, granted: self.permission });
        }

        // A standby manager and the web UI act for a user, whom the history must name.
        match peer.role {
            Some(Role::Manager) if !only_reads => Ok(format!("{} (through a standby)", user(headers)?)),
            Some(Role::Web) if !only_reads => {
                // For an administrative action, the user must also have typed the name of its object, which
                // the web UI sends in the `CONFIRM` header.
                let user = user(headers)?;
                let object = self.object_of_action(&segments)?;
                if required == Permission::Administer && header(headers, CONFIRM) != Some(object) {
                    return Err(Refusal::NotConfirmed { object: object.to_owned() });
                }
                Ok(format!("{user} (through {peer})"))
            }
            _ => Ok(format!("{peer} (certificate)")),
        }
    }

    /// Returns the name that a user of the web UI types to confirm the action at this path.
    fn object_of_action<'a>(&'a self, segments: &[&'a str]) -> Result<&'a str, Refusal> {
        match *segments {
            ["ha", "hosts" | "file-systems" | "targets", name, _, ..] => Ok(name),
            ["policy", "rules", name, _] => Ok(name),
            ["ha" | "hsm" | "policy", ..] => Ok(&self.subject),
            _ => Err(Refusal::OutsideApi),
        }
    }
}

fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    // `HeaderValue::to_str` would reject names that are not ASCII.
    std::str::from_utf8(headers.get(name)?.as_bytes()).ok()
}

/// Returns the user on whose behalf a request is made.
fn user(headers: &HeaderMap) -> Result<&str, Refusal> {
    header(headers, USER)
        .filter(|name| (1..=MAX_USER_BYTES).contains(&name.len()) && !name.contains(char::is_control))
        .ok_or(Refusal::NoUser)
}

/// Returns the reason for refusing a certificate whose role gives no access to an API.
pub fn no_role(peer: &Peer) -> String {
    format!("the certificate of {peer} has none of the roles that may use this API (admin, viewer, web)")
}

/// Returns the permission that an action under `/api/v1` requires. A path requires the highest permission
/// unless it matches one of the patterns below exactly.
fn required_permission(path: &[&str]) -> Permission {
    match path {
        ["ha", "groups", _, "manage" | "unmanage" | "move" | "start" | "stop" | "clear" | "maintenance"]
        | ["ha", "hosts", _, "activate" | "deactivate" | "leave" | "failback" | "clear" | "maintenance"]
        | ["ha", "commands", _, "pause" | "resume"]
        | ["ha", "file-systems", _, "skip_drain"]
        | ["ha", "start" | "stop" | "clear" | "maintenance"]
        | ["policy", "pause" | "resume" | "scan" | "largest" | "directories" | "deleted"]
        | ["policy", "rules", _, "run" | "pause" | "resume" | "disable" | "preview"]
        | ["hsm", "movers", _, "drain" | "undrain" | "limit" | "release"]
        | ["hsm", "archives", _, "resume"]
        | ["hsm", "dead-letters", "retry"]
        | ["hsm", "reconcile", "run"]
        | ["hsm", "cancel" | "paths" | "switchover"] => Permission::Operate,
        _ => Permission::Administer,
    }
}

#[cfg(test)]
mod tests {
    use Permission::{Administer, Operate, Read};

    use super::*;

    fn peer(role: Role) -> Peer {
        Peer { names: ["p".to_owned()].into(), role: Some(role), ..Peer::default() }
    }

    #[test]
    fn a_refusal_names_the_required_role_and_the_granted_role() {
        let grant = Grant::new(Read, "lustre");
        let refusal = grant.admit(&peer(Role::ReadOnly), &Method::POST, "/api/v1/ha/stop", &HeaderMap::new());
        assert_eq!(
            refusal.unwrap_err().to_string(),
            "this action requires the role operator, but the certificate of p is limited to the role viewer"
        );
    }

    #[test]
    fn a_grant_for_paths_allows_nothing_else() {
        let grant = Grant::for_paths(&["/api/v1/hsm/drain"]);
        let may = |method, path| grant.admit(&peer(Role::Manager), &method, path, &HeaderMap::new()).is_ok();
        assert!(may(Method::POST, "/api/v1/hsm/drain"));
        assert!(!may(Method::POST, "/api/v1/hsm/lock") && !may(Method::GET, "/api/v1/hsm/requests"));
    }

    #[test]
    fn the_web_ui_is_limited_to_its_configured_permission() {
        // Columns: permission of the web UI, path, user, typed confirmation, whether the request is allowed.
        for (web, path, user, typed, may) in [
            (Read, "/api/v1/ha/groups/g/move", "anna", "", false),
            (Operate, "/api/v1/ha/groups/g/move", "Änne", "", true),
            (Operate, "/api/v1/ha/groups/g/move", "", "", false),
            (Operate, "/api/v1/ha/groups/g/move", "a\tb", "", false),
            (Operate, "/api/v1/ha/hosts/h/fence", "anna", "h", false),
            (Operate, "/api/v1/ha/hosts/h/f%65nce", "anna", "h", false),
            (Operate, "/api/v1/ha/hosts/h/power", "anna", "h", false),
            (Operate, "/api/v1/ha/reload", "anna", "lustre", false),
            (Administer, "/api/v1/ha/hosts/h/confirm_off", "anna", "h", true),
            (Administer, "/api/v1/ha/hosts/h/confirm_off", "anna", "lustre", false),
            (Administer, "/api/v1/ha/takeover", "anna", "", false),
            (Administer, "/api/v1/ha/takeover", "anna", "lustre", true),
            (Read, "/api/v1/hsm/reconcile/run", "anna", "", false),
            (Operate, "/api/v1/hsm/reconcile/run", "anna", "", true),
            (Read, "/api/v1/hsm/paths", "anna", "", false),
            (Operate, "/api/v1/hsm/paths", "anna", "", true),
            (Read, "/api/v1/policy/deleted", "anna", "", false),
            (Read, "/api/v1/policy/directories", "anna", "", false),
            (Read, "/api/v1/policy/largest", "anna", "", false),
            (Operate, "/api/v1/policy/largest", "anna", "", true),
            (Read, "/api/v1/policy/rules/r/preview", "anna", "", false),
            (Operate, "/api/v1/policy/rules/r/preview", "anna", "", true),
            (Operate, "/api/v1/policy/undelete", "anna", "lustre", false),
            (Administer, "/api/v1/policy/undelete", "anna", "lustre", true),
            (Read, "/api/v1/hsm/switchover", "anna", "", false),
            (Operate, "/api/v1/hsm/switchover", "anna", "", true),
            (Operate, "/api/v1/hsm/reconcile", "anna", "lustre", false),
            (Administer, "/hosts/h", "anna", "lustre", false),
            (Read, "/api/v1/ha/commands/7/pause", "anna", "", false),
            (Operate, "/api/v1/ha/commands/7/pause", "anna", "", true),
            (Operate, "/api/v1/ha/commands/7/resume", "anna", "", true),
            (Operate, "/api/v1/ha/commands/7/cancel", "anna", "lustre", false),
            (Operate, "/api/v1/ha/commands/7/retry", "anna", "lustre", false),
            (Operate, "/api/v1/ha/file-systems/fs/start", "anna", "fs", false),
            (Operate, "/api/v1/ha/site/start", "anna", "lustre", false),
            (Administer, "/api/v1/ha/commands/7/cancel", "anna", "lustre", true),
            (Administer, "/api/v1/ha/site/shutdown", "anna", "lustre", true),
            (Administer, "/api/v1/ha/file-systems/fs/stop", "anna", "fs", true),
            (Administer, "/api/v1/ha/file-systems/fs/stop", "anna", "lustre", false),
            (Administer, "/api/v1/ha/file-systems/fs/parameters/set", "anna", "fs", true),
            (Administer, "/api/v1/ha/targets/fs-OST0001/retire", "anna", "fs-OST0001", true),
            (Administer, "/api/v1/ha/targets/fs-OST0001/retire", "anna", "fs", false),
        ] {
            let web_ui = peer(Role::Web);
            let grant = Grant::new(web, "lustre");
            let headers = [(USER, user), (CONFIRM, typed)]
                .map(|(name, value)| (name.parse().unwrap(), value.as_bytes().try_into().unwrap()));
            let admitted = grant.admit(&web_ui, &Method::POST, path, &headers.into_iter().collect());
            assert_eq!(admitted.ok(), may.then(|| format!("{user} (through p)")), "{web} {path} {typed}");
        }
    }
}
