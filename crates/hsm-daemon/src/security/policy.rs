//! The access policy, which determines the messages that each peer may send. This module does no I/O.

use std::collections::BTreeMap;
use std::fmt;

use coordinatool_base::config::Permission;
use coordinatool_base::host_name::short_name;
use coordinatool_config::defaults;
use coordinatool_hsm_protocol::message::{Message, Reply};
use coordinatool_http::access::Access;
use coordinatool_tls::pki::{Peer, Role};

/// The authenticated identity of a peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Principal {
    /// An unauthenticated peer on the plain port.
    Plain,
    /// A local process that belongs to root or to the configured group.
    Local,
    /// The holder of a certificate.
    Certificate(Box<Peer>),
    /// The holder of a pre-shared key. The file that contains the key determines the access.
    Key {
        /// [`coordinatool_tls::mover::Psk::id`].
        id: String,
    },
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Plain => f.write_str("anybody"),
            Self::Local => f.write_str("local"),
            Self::Certificate(peer) => write!(f, "certificate of {peer}"),
            Self::Key { id } => write!(f, "pre-shared key {id}"),
        }
    }
}

/// The error for a peer on the plain port whose command needs more than the mover role.
const PLAIN_PORT_REFUSAL: &str = "not permitted for the role mover, which all peers on the plain port have; \
    run the command as root on the daemon's host with -H /run/coordinatool/mover-FSNAME.sock";

/// The configured access rules.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Policy {
    /// The access of peers on the plain port.
    pub plain: Access,
    /// Access by lower-case certificate name, which overrides the role in the certificate. `None` denies all
    /// access.
    pub roles: BTreeMap<String, Option<Access>>,
    /// Whether a mover's id must match a name in its certificate.
    pub bind_ids: bool,
    /// Access by pre-shared key id.
    pub keys: BTreeMap<String, Access>,
    /// The highest API permission that the web UI can get.
    pub web: Permission,
}

impl Default for Policy {
    fn default() -> Self {
        Self {
            plain: Access::Admin,
            roles: BTreeMap::new(),
            bind_ids: defaults::bind_ids(),
            keys: BTreeMap::new(),
            web: defaults::web(),
        }
    }
}

/// Why a principal has no access at all.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum AccessDenied {
    #[error("the pre-shared key {id} is not configured")]
    UnknownKey { id: String },
    #[error("{name} has the role none")]
    RoleNone { name: String },
    #[error(
        "the certificate of {peer} is for the role {role}, which is only valid for HA; add a \
         `role NAME ROLE` line to grant access"
    )]
    HaRole { peer: Box<Peer>, role: Role },
    #[error("the certificate of {peer} contains no role, and no `role NAME ROLE` line assigns one")]
    NoRole { peer: Box<Peer> },
}

impl Policy {
    pub(crate) fn access_of(&self, principal: &Principal) -> Result<Access, AccessDenied> {
        match principal {
            Principal::Plain => Ok(self.plain),
            Principal::Local => Ok(Access::Admin),
            Principal::Key { id } => {
                self.keys.get(id).copied().ok_or_else(|| AccessDenied::UnknownKey { id: id.clone() })
            }
            Principal::Certificate(peer) => self.access_of_certificate(peer),
        }
    }

    pub(crate) fn access_of_certificate(&self, peer: &Peer) -> Result<Access, AccessDenied> {
        // `role` lines override the certificate's role. A certificate with several configured names gets the
        // lowest of their roles, and no access if any name is denied.
        let configured = peer.names.iter().filter_map(|name| Some((name, *self.roles.get(name)?)));
        if let Some((name, lowest)) = configured.min_by_key(|(_, access)| *access) {
            return lowest.ok_or_else(|| AccessDenied::RoleNone { name: name.clone() });
        }

        match peer.role {
            Some(Role::Admin) => Ok(Access::Admin),
            Some(Role::Mover) => Ok(Access::Mover),
            // This is the certificate of another service, such as the policy engine. The daemon's own
            // certificate does not get here, because `Credentials::with_effective_role` has given it the role
            // `admin`.
            Some(Role::ReadOnly | Role::Web | Role::Server) => Ok(Access::ReadOnly),
            Some(role @ (Role::Agent | Role::Manager)) => {
                Err(AccessDenied::HaRole { peer: Box::new(peer.clone()), role })
            }
            None => Err(AccessDenied::NoRole { peer: Box::new(peer.clone()) }),
        }
    }

    /// Checks whether a principal with this access may send this message.
    ///
    /// # Errors
    /// Returns a [`Refusal`], which the caller sends to the peer.
    pub fn may(&self, principal: &Principal, access: Access, message: &Message) -> Result<(), Refusal> {
        let refuse = |why| Err(Refusal { command: command(message), why });
        if access < required_access(message) {
            return refuse(match access {
                Access::Mover if *principal == Principal::Plain => PLAIN_PORT_REFUSAL,
                Access::ReadOnly => "not permitted for the role read_only",
                Access::Mover => "not permitted for the role mover",
                Access::Admin => "not permitted",
            });
        }

        // Without this check, a mover could take over another mover's id, and with it that mover's requests.
        if self.bind_ids
            && access == Access::Mover
            && let Principal::Certificate(peer) = principal
            && let Message::Ehlo(ehlo) = message
            && let Some(id) = &ehlo.id
            && !matches_certificate_name(peer, id)
        {
            return refuse("the mover id does not match a name in the certificate");
        }
        Ok(())
    }
}

/// Returns whether `peer` has the server certificate of this daemon or of one of its standbys. `own` is the
/// daemon's certificate, and `hosts` the value of `host`.
///
/// Trusting such a certificate adds no risk: its holder could already pose as the daemon to the movers.
pub(super) fn is_daemon_certificate(peer: &Peer, own: &Peer, hosts: &str) -> bool {
    let is_listed = |host: &str| match host.parse() {
        Ok(address) => peer.addresses.contains(&address),
        Err(_) => peer.dns_names.contains(&host.to_ascii_lowercase()),
    };
    // `localhost` does not count as a shared name, because it means a different host in each certificate.
    let shares_a_name = peer.dns_names.intersection(&own.dns_names).any(|name| name != "localhost");
    peer.role == Some(Role::Server)
        && (peer == own || shares_a_name || hosts.split(',').map(str::trim).any(is_listed))
}

/// Returns whether a mover may use this id. The id must be a name in the certificate, or the part of such a
/// name before the first dot. A mover uses that short name as its default id.
fn matches_certificate_name(peer: &Peer, id: &str) -> bool {
    let id = id.to_ascii_lowercase();
    peer.names.iter().any(|name| *name == id || short_name(name) == id)
}

/// Returns the minimum access that a message requires.
fn required_access(message: &Message) -> Access {
    match message {
        Message::Status { .. } => Access::ReadOnly,
        // Every client sends an `ehlo`. Without an id it does not register a mover.
        Message::Ehlo(ehlo) if ehlo.id.is_none() && ehlo.hai_list.is_none() => Access::ReadOnly,
        Message::Ehlo(_)
        | Message::EhloBadArchiveId
        | Message::Recv(_)
        | Message::Done(_)
        | Message::Unheard(_)
        | Message::Withheld(_)
        | Message::DoneIncomplete
        | Message::GoesOn
        | Message::Report(_)
        | Message::Lease { .. } => Access::Mover,
        Message::Queue(_) | Message::Lock(_) => Access::Admin,
    }
}

/// Returns the command name for the reply to a message.
fn command(message: &Message) -> &'static str {
    match message {
        Message::Ehlo(_) | Message::EhloBadArchiveId => "ehlo",
        Message::Recv(_) => "recv",
        Message::Done(_)
        | Message::Unheard(_)
        | Message::Withheld(_)
        | Message::DoneIncomplete
        | Message::GoesOn => "done",
        Message::Queue(_) => "queue",
        Message::Lock(_) => "lock",
        Message::Status { .. } => "status",
        Message::Lease { .. } | Message::Report(_) => "lease",
    }
}

/// The rejection of a message that the peer may not send.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Refusal {
    /// Name of the rejected command.
    pub command: &'static str,
    /// The reason, which is sent to the peer.
    pub why: &'static str,
}

impl Refusal {
    /// Returns the error reply. Its status is EPERM, with the sign that the C coordinatool uses for errors of
    /// this command.
    pub fn reply(&self) -> Reply {
        let status = if self.command == "queue" { -libc::EPERM } else { libc::EPERM };
        Reply::Error { command: self.command, status, error: self.why }
    }
}

#[cfg(test)]
mod tests {
    use coordinatool_hsm_protocol::message::{Done, Ehlo, Lock, Queue, Recv};
    use lustreapi_sys::Fid;

    use super::*;

    fn peer(names: &[&str], role: Option<Role>) -> Principal {
        let names = names.iter().map(|name| (*name).to_owned()).collect();
        Principal::Certificate(Box::new(Peer { names, role, ..Peer::default() }))
    }

    fn ehlo(id: Option<&str>) -> Message {
        Message::Ehlo(Ehlo { id: id.map(str::to_owned), ..Ehlo::default() })
    }

    #[test]
    fn roles_include_each_other() {
        let recv = Recv { max_archive: None, max_restore: None, max_remove: None, max_bytes: 1 << 20 };
        let claims = Ehlo { hai_list: Some(Vec::new()), ..Ehlo::default() };
        let table = [
            (Message::Status { verbose: 6 }, Access::ReadOnly),
            (ehlo(None), Access::ReadOnly),
            (ehlo(Some("m0")), Access::Mover),
            (Message::Ehlo(claims), Access::Mover),
            (Message::EhloBadArchiveId, Access::Mover),
            (Message::Recv(recv), Access::Mover),
            (Message::DoneIncomplete, Access::Mover),
            (Message::GoesOn, Access::Mover),
            (Message::Unheard(Done { cookie: 1, dfid: Fid::new(1, 2, 0), status: 2 }), Access::Mover),
            (Message::Lease { serial: 1 }, Access::Mover),
            (Message::Queue(Queue::default()), Access::Admin),
            (Message::Lock(Some(Lock::Locked)), Access::Admin),
        ];
        let policy = Policy::default();
        for (message, least) in table {
            for access in [Access::ReadOnly, Access::Mover, Access::Admin] {
                let answer = policy.may(&Principal::Plain, access, &message);
                assert_eq!(answer.is_ok(), access >= least, "{access} {message:?}: {answer:?}");
            }
        }
        let refused = policy.may(&Principal::Plain, Access::Mover, &Message::Lock(None)).unwrap_err();
        assert_eq!(refused.reply(), Reply::Error { command: "lock", status: 1, error: PLAIN_PORT_REFUSAL });
        let refused = policy.may(&Principal::Plain, Access::Mover, &Message::Queue(Queue::default()));
        assert!(matches!(refused.unwrap_err().reply(), Reply::Error { status: -1, .. }));
    }

    #[test]
    fn certificates_have_the_role_in_them_or_in_the_configuration() {
        let mut policy = Policy::default();
        for (name, access) in [
            ("mover9", Some(Access::Admin)),
            ("stolen", None),
            ("both", Some(Access::ReadOnly)),
            ("mgmt", Some(Access::Mover)),
        ] {
            policy.roles.insert(name.to_owned(), access);
        }
        type Row = (&'static [&'static str], Option<Role>, Result<Access, &'static str>);
        let table: [Row; 13] = [
            (&["mover0"], Some(Role::Mover), Ok(Access::Mover)),
            (&["a"], Some(Role::Admin), Ok(Access::Admin)),
            (&["a"], Some(Role::Server), Ok(Access::ReadOnly)),
            (&["a"], Some(Role::ReadOnly), Ok(Access::ReadOnly)),
            (&["oss1"], Some(Role::Agent), Err("is for the role agent")),
            (&["mgs"], Some(Role::Manager), Err("is for the role manager")),
            (&["mgmt"], Some(Role::Manager), Ok(Access::Mover)),
            (&["a"], None, Err("contains no role")),
            (&[], None, Err("contains no role")),
            (&["mover9"], None, Ok(Access::Admin)),
            (&["mover9", "both"], Some(Role::Admin), Ok(Access::ReadOnly)),
            (&["stolen"], Some(Role::Mover), Err("stolen has the role none")),
            (&["mover9", "stolen"], Some(Role::Admin), Err("stolen has the role none")),
        ];
        for (names, role, want) in table {
            match (policy.access(&peer(names, role)), want) {
                (Ok(access), Ok(want)) => assert_eq!(access, want, "{names:?}"),
                (Err(why), Err(want)) => assert!(why.contains(want), "{names:?}: {why}"),
                (got, want) => panic!("{names:?} {role:?}: {got:?}, not {want:?}"),
            }
        }
    }

    #[test]
    fn only_a_server_certificate_with_a_name_of_the_daemons_is_theirs() {
        let certificate = |names: &[&str], role| Peer {
            dns_names: names.iter().map(|name| (*name).to_owned()).collect(),
            role: Some(role),
            ..Peer::default()
        };
        let own = certificate(&["hsm1", "hsm", "localhost"], Role::Server);
        let addresses = ["10.0.0.3".parse().unwrap()].into();
        for (peer, expected) in [
            (own.clone(), true),
            (certificate(&["hsm2"], Role::Server), true),
            (certificate(&["hsm9", "hsm"], Role::Server), true),
            (Peer { addresses, ..certificate(&["hsm3"], Role::Server) }, true),
            (certificate(&["api", "mgmt1", "localhost"], Role::Server), false),
            (certificate(&["hsm1"], Role::Mover), false),
        ] {
            assert_eq!(is_daemon_certificate(&peer, &own, "hsm1,HSM2,10.0.0.3"), expected, "{peer}");
        }
    }

    #[test]
    fn ids_are_bound_to_the_names_of_certificates() {
        let mut policy = Policy::default();
        let mover = peer(&["mover0", "mover1.example.org"], Some(Role::Mover));
        let table = [
            ("mover0", true),
            ("MOVER0", true),
            ("mover1.example.org", true),
            ("mover1", true),
            ("mover2", false),
            ("mover1.example", false),
            ("example", false),
            ("mover", false),
        ];
        for (id, good) in table {
            let answer = policy.may(&mover, Access::Mover, &ehlo(Some(id)));
            assert_eq!(answer.is_ok(), good, "{id}");
            // Administrators may use any id, and so may peers that use a shared key or the plain port.
            for principal in [&mover, &Principal::Plain, &Principal::Key { id: "k".into() }] {
                let access = if *principal == mover { Access::Admin } else { Access::Mover };
                assert!(policy.may(principal, access, &ehlo(Some(id))).is_ok(), "{id}");
            }
        }
        policy.bind_ids = false;
        assert!(policy.may(&mover, Access::Mover, &ehlo(Some("mover2"))).is_ok());
    }

    #[test]
    fn keys_and_plain_port_get_the_configured_access() {
        let mut policy = Policy { plain: Access::ReadOnly, ..Policy::default() };
        policy.keys.insert("k1".into(), Access::Mover);
        assert_eq!(policy.access(&Principal::Plain), Ok(Access::ReadOnly));
        assert_eq!(policy.access(&Principal::Local), Ok(Access::Admin));
        assert_eq!(policy.access(&Principal::Key { id: "k1".into() }), Ok(Access::Mover));
        let gone = policy.access(&Principal::Key { id: "k2".into() }).unwrap_err();
        assert_eq!(gone, "the pre-shared key k2 is not configured");
    }

    #[test]
    fn names_of_roles() {
        for access in [Access::ReadOnly, Access::Mover, Access::Admin] {
            assert_eq!(access.to_string().parse(), Ok(access));
        }
        assert_eq!("Read-Only".parse(), Ok(Access::ReadOnly));
        assert!("movr".parse::<Access>().unwrap_err().ends_with("did you mean `mover`?"));
    }
}
