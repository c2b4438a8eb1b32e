//! What the holder of a certificate may ask of an API. Pure: a request in, a name for the history or a refusal out.

use axum::http::{HeaderMap, Method};
use coordinatool_base::config::Permission;
use coordinatool_tls::pki::{Peer, Role};

/// The header in which a page or a standby names the person for whom it acts.
pub const USER: &str = "Coordinatool-User";
/// The header with the name that this person has typed, to confirm what needs `administer`.
const CONFIRM: &str = "Coordinatool-Confirm";
/// The longest name of a person, in bytes.
const MAX_USER: usize = 128;

/// What a certificate is good for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Grant {
    permission: Permission,
    /// What this API is of: the cluster, or the file system.
    subject: String,
}

impl Grant {
    /// A grant at the API of `subject`, which is the name of the cluster or of the file system.
    pub fn new(permission: Permission, subject: &str) -> Self {
        Self { permission, subject: subject.to_owned() }
    }

    /// The highest permission that the certificate holder has.
    pub fn permission(&self) -> Permission {
        self.permission
    }

    /// Who makes this request, for the history. The error says why it is refused.
    pub(super) fn admit(
        &self,
        peer: &Peer,
        method: &Method,
        path: &str,
        headers: &HeaderMap,
    ) -> Result<String, String> {
        let parts: Vec<&str> = path.strip_prefix("/api/v1/").unwrap_or_default().split('/').collect();
        let needed =
            if matches!(*method, Method::GET | Method::HEAD) { Permission::Read } else { needed(&parts) };
        if needed > self.permission {
            return Err(format!(
                "this needs `{needed}`, and the certificate of {peer} may only {}",
                self.permission
            ));
        }
        if !matches!(peer.role, Some(Role::Web | Role::Manager)) || needed == Permission::Read {
            return Ok(format!("{peer} (certificate)"));
        }
        let header = |name| headers.get(name).and_then(|value| std::str::from_utf8(value.as_bytes()).ok());
        let is_name = |name: &&str| (1..=MAX_USER).contains(&name.len()) && !name.contains(char::is_control);
        let user = header(USER)
            .filter(is_name)
            .ok_or_else(|| format!("the header {USER} must say for whom the page acts"))?;
        if peer.role == Some(Role::Manager) {
            return Ok(format!("{user} (through a standby)"));
        }
        let object = match *parts {
            ["ha", "hosts" | "file-systems" | "targets", name, _, ..] => name,
            ["ha" | "hsm", ..] => &self.subject,
            _ => return Err("a page acts below /api/v1 only".to_owned()),
        };
        if needed == Permission::Administer && header(CONFIRM) != Some(object) {
            return Err(format!("this is confirmed by typing {object:?}, for the header {CONFIRM}"));
        }
        Ok(format!("{user} (through {peer})"))
    }
}

/// The reason for refusing a certificate that has no role for an API.
pub fn no_role(peer: &Peer) -> String {
    format!("the certificate of {peer} has none of the roles admin, read_only and web")
}

/// What it takes to act on a path below `/api/v1`. Whatever is not listed, or is spelt in another way, takes the most.
fn needed(path: &[&str]) -> Permission {
    match path {
        ["ha", "groups", _, "manage" | "unmanage" | "move" | "start" | "stop" | "clear" | "maintenance"]
        | ["ha", "hosts", _, "activate" | "deactivate" | "leave" | "failback" | "clear" | "maintenance"]
        | ["ha", "commands", _, "pause" | "resume"]
        | ["ha", "start" | "stop" | "clear" | "maintenance"]
        | ["hsm", "movers", _, "drain" | "undrain" | "limit" | "release"]
        | ["hsm", "archives", _, "resume"]
        | ["hsm", "dead-letters", "retry"]
        | ["hsm", "cancel"] => Permission::Operate,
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
    fn a_page_stays_below_its_ceiling() {
        // ceiling, path, user, what was typed, whether it may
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
            let page = peer(Role::Web);
            let grant = Grant::new(web, "lustre");
            let headers = [(USER, user), (CONFIRM, typed)]
                .map(|(name, value)| (name.parse().unwrap(), value.as_bytes().try_into().unwrap()));
            let admitted = grant.admit(&page, &Method::POST, path, &headers.into_iter().collect());
            assert_eq!(admitted.ok(), may.then(|| format!("{user} (through p)")), "{web} {path} {typed}");
        }
    }
}
