//! Configuration keys for TLS, roles and the local admin socket.

use std::path::{Path, PathBuf};

use coordinatool_base::config::{Problem, parse_port};
use coordinatool_base::sockets::DIRECTORY;
use coordinatool_config::defaults;
use coordinatool_config::keys::{AccessKey, LocalSocketKey, TlsKey};
use coordinatool_http::access::Access;
use coordinatool_tls::mover::PREFIX;
use coordinatool_tls::pki::Paths;

use super::credentials::Sources;
use super::policy::Policy;
use crate::config::{ValueError, movers};
use crate::reconcile::observers::{Address, parse_addresses};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SecuritySettings {
    /// Whether the TLS port is enabled.
    pub tls: bool,
    pub tls_port: String,
    /// Certificates of the CAs that may issue peer certificates.
    pub ca: Option<PathBuf>,
    /// The daemon's certificate.
    pub certificate: Option<PathBuf>,
    /// The private key of the daemon's certificate.
    pub key: Option<PathBuf>,
    /// The pre-shared key files for movers, administrators and read-only clients, in this order.
    pub psk: [Option<PathBuf>; 3],
    /// Whether the plain port is enabled.
    pub plain: bool,
    pub local: LocalSocket,
    /// The address on which the API listens with TLS.
    pub api_listen: Option<String>,
    pub policy: Policy,
    /// The address on which ordinary users connect.
    user_listen: Option<String>,
    /// The observers to which the daemon connects with its certificate.
    observers: Vec<Address>,
    /// Where `tls` and `plain` were set, for errors that are only detected after all keys have been read.
    tls_origin: String,
    plain_origin: String,
}

/// Settings of the local admin socket.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LocalSocket {
    /// The socket is disabled.
    pub off: bool,
    /// The configured path, if any.
    pub path: Option<PathBuf>,
    /// Group that may use the socket, in addition to root.
    pub group: Option<String>,
}

impl LocalSocket {
    pub(crate) fn set(&mut self, key: LocalSocketKey) {
        match key {
            LocalSocketKey::Path(None) => self.off = true,
            LocalSocketKey::Path(path) => (self.off, self.path) = (false, path),
        }
    }

    /// Returns the socket path for a file system, or `None` if the socket is disabled.
    pub fn place(&self, fsname: &str) -> Option<PathBuf> {
        if self.off {
            return None;
        }
        Some(self.path.clone().unwrap_or_else(|| Path::new(DIRECTORY).join(format!("{PREFIX}{fsname}.sock"))))
    }
}

impl Default for SecuritySettings {
    fn default() -> Self {
        Self {
            tls: defaults::tls(),
            tls_port: defaults::tls_port(),
            ca: None,
            certificate: None,
            key: None,
            psk: [None, None, None],
            plain: defaults::plain(),
            local: LocalSocket::default(),
            api_listen: defaults::api_listen(),
            user_listen: defaults::user_listen(),
            policy: Policy::default(),
            observers: Vec::new(),
            tls_origin: String::new(),
            plain_origin: String::new(),
        }
    }
}

// The indexes of `SecuritySettings::psk`.
const MOVER_PSK: usize = 0;
const ADMIN_PSK: usize = 1;
const READ_ONLY_PSK: usize = 2;
/// The access that each entry of [`SecuritySettings::psk`] grants.
const PSK_ACCESS: [Access; 3] = [Access::Mover, Access::Admin, Access::ReadOnly];

impl SecuritySettings {
    /// `place` is where the key was set, and is kept for the messages of `problems`.
    pub(crate) fn set_tls_key(&mut self, key: TlsKey, place: &str) -> Result<(), ValueError> {
        match key {
            TlsKey::Enabled(is_on) => (self.tls, self.tls_origin) = (is_on, place.to_owned()),
            TlsKey::Port(port) => self.tls_port = parse_port(&port)?,
            TlsKey::Ca(path) => self.ca = path,
            TlsKey::Certificate(path) => self.certificate = path,
            TlsKey::PrivateKey(path) => self.key = path,
            TlsKey::MoverPsk(path) => self.psk[MOVER_PSK] = path,
            TlsKey::AdminPsk(path) => self.psk[ADMIN_PSK] = path,
            TlsKey::ReadOnlyPsk(path) => self.psk[READ_ONLY_PSK] = path,
        }
        Ok(())
    }

    /// Like [`Self::set_tls_key`], for the other ports and the roles.
    pub(crate) fn set_access_key(&mut self, key: AccessKey, place: &str) -> Result<(), ValueError> {
        match key {
            AccessKey::Plain(is_on) => (self.plain, self.plain_origin) = (is_on, place.to_owned()),
            AccessKey::ApiListen(address) => self.api_listen = address,
            AccessKey::UserListen(address) => self.user_listen = address,
            AccessKey::Observers(list) => self.observers = parse_addresses(&list)?,
            AccessKey::LocalGroup(group) => self.local.group = group,

            AccessKey::BindIds(is_on) => self.policy.bind_ids = is_on,
            AccessKey::PlainRole(role) => self.policy.plain = role.parse()?,
            AccessKey::Web(permission) => self.policy.web = permission,
            AccessKey::Role(value) => self.add_role(&value)?,
        }
        Ok(())
    }

    /// Parses `NAME ROLE`.
    fn add_role(&mut self, value: &str) -> Result<(), ValueError> {
        let words: Vec<&str> = value.split_whitespace().collect();
        let [name, role] = words.as_slice() else {
            return Err(ValueError::malformed(value, "NAME ROLE, for example `mover0 mover`"));
        };
        let access = if role.eq_ignore_ascii_case("none") {
            None
        } else {
            Some(
                role.parse()
                    .map_err(|error| ValueError::with_advice(error, "use `none` to deny all access"))?,
            )
        };
        for name in movers::names(&name.to_ascii_lowercase())? {
            if self.policy.roles.insert(name.clone(), access).is_some_and(|before| before != access) {
                return Err(ValueError::ConflictingRole(name));
            }
        }
        Ok(())
    }

    /// Returns errors in the combination of the security keys.
    pub fn problems(&self) -> Vec<Problem> {
        let files = [("tls_ca", &self.ca), ("tls_cert", &self.certificate), ("tls_key", &self.key)];
        let missing: Vec<&str> =
            files.iter().filter(|(_, path)| path.is_none()).map(|(key, _)| *key).collect();
        let has_certificate = missing.is_empty();
        let has_no_certificate_file = missing.len() == files.len();
        let missing = missing.join(", ");

        let mut problems = Vec::new();
        if self.tls && !has_certificate && !has_no_certificate_file {
            let text = format!("tls: a certificate needs tls_ca, tls_cert and tls_key; missing: {missing}");
            problems.push(Problem::at(&self.tls_origin, text));
        }
        if self.tls && has_no_certificate_file && self.psk.iter().all(Option::is_none) {
            let text = "tls: `tls on` needs either tls_ca, tls_cert and tls_key, or psk_file";
            problems.push(Problem::at(&self.tls_origin, text));
        }

        // Pre-shared keys only work for the mover protocol.
        if self.api_listen.is_some() && !has_certificate {
            let text = format!("serving the API over TCP needs a certificate; missing: {missing}");
            problems.push(Problem::at("api_listen", text));
        }
        if self.user_listen.is_some() && !has_certificate {
            let text = format!("serving ordinary users needs a certificate; missing: {missing}");
            problems.push(Problem::at("user_listen", text));
        }
        if !self.observers.is_empty() && !has_certificate {
            let text = format!("reading from the observers needs a certificate; missing: {missing}");
            problems.push(Problem::at("observers", text));
        }

        if !self.plain && !self.tls {
            let text = "plain: with `plain off`, movers cannot connect unless you set `tls on`";
            problems.push(Problem::at(&self.plain_origin, text));
        }
        problems
    }

    /// Returns the certificate and key files, or none if TLS is off.
    pub fn sources(&self) -> Sources {
        if !self.tls {
            return Sources::default();
        }
        let keys = self.psk.iter().zip(PSK_ACCESS);
        let keys = keys.filter_map(|(path, access)| Some((path.clone()?, access))).collect();
        Sources { certificate: self.certificate_files(), keys }
    }

    pub(crate) fn user_listen(&self) -> Option<&str> {
        self.user_listen.as_deref()
    }

    pub(crate) fn observers(&self) -> &[Address] {
        &self.observers
    }

    /// Returns the files of the daemon's certificate if all three are configured.
    pub fn certificate_files(&self) -> Option<Paths> {
        Some(Paths {
            authority: self.ca.clone()?,
            certificate: self.certificate.clone()?,
            key: self.key.clone()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(lines: &[&str]) -> Result<SecuritySettings, String> {
        let mut settings = SecuritySettings::default();
        for (index, line) in lines.iter().enumerate() {
            let (key, value) = line.split_once(' ').unwrap();
            settings.set(key, value, &format!("file:{}", index + 1)).unwrap()?;
        }
        match settings.problems().first() {
            None => Ok(settings),
            Some(problem) => Err(problem.to_string()),
        }
    }

    #[test]
    fn security_is_off_by_default() {
        let settings = read(&[]).unwrap();
        assert!(settings.plain && !settings.tls && settings.policy.plain == Access::Admin);
        assert_eq!(settings.sources(), Sources::default());
        assert_eq!(settings.local.place("lus"), Some("/run/coordinatool/mover-lus.sock".into()));
        assert!(SecuritySettings::default().set("host", "a", "").is_none());
        // Without `tls on`, the daemon ignores credential files; they are meant for clients.
        assert_eq!(read(&["psk_file /a"]).unwrap().sources(), Sources::default());
    }

    #[test]
    fn errors_name_the_problem_and_its_location() {
        for (lines, want) in [
            (&["tls maybe"][..], "`maybe` is neither `on` nor `off`"),
            (&["tls on"], "file:1: tls: `tls on` needs either tls_ca, tls_cert and tls_key, or psk_file"),
            (
                &["tls_ca /a", "tls on"],
                "file:2: tls: a certificate needs tls_ca, tls_cert and tls_key; missing: tls_cert, tls_key",
            ),
            (
                &["plain off"],
                "file:1: plain: with `plain off`, movers cannot connect unless you set `tls on`",
            ),
            (
                &["tls_ca /a", "observers mds1"],
                "observers: reading from the observers needs a certificate; missing: tls_cert, tls_key",
            ),
            (
                &["tls_ca /a", "user_listen 5130"],
                "user_listen: serving ordinary users needs a certificate; missing: tls_cert, tls_key",
            ),
            (&["tls_ca a"], "`a` is not an absolute path"),
            (&["role mover0"], "`mover0` is not valid; expected NAME ROLE, for example `mover0 mover`"),
            (
                &["role mover0 root"],
                "`root` is not a role; use viewer, mover or admin; use `none` to deny all access",
            ),
            (&["role m mover", "role M admin"], "an earlier line gives `m` a different role"),
            (&["plain_role adm"], "`adm` is not a role; use viewer, mover or admin"),
            (&["local_socket run"], "`run` is neither an absolute path nor `off`"),
        ] {
            let error = read(lines).unwrap_err();
            assert_eq!(error, want, "{lines:?}");
        }
    }

    #[test]
    fn files_and_roles_are_read() {
        let settings = read(&[
            "tls on",
            "tls_port 6000",
            "tls_ca /ca",
            "tls_cert /crt",
            "tls_key /key",
            "psk_file /psk",
            "psk_admin_file /admin",
            "role Mover0 none",
            "role m1 read-only",
            "bind_ids off",
            "plain off",
            "local_socket off",
        ])
        .unwrap();
        let sources = settings.sources();
        assert_eq!(sources.certificate.unwrap().key, PathBuf::from("/key"));
        assert_eq!(sources.keys, [("/psk".into(), Access::Mover), ("/admin".into(), Access::Admin)]);
        assert_eq!(settings.policy.roles.get("mover0"), Some(&None));
        assert_eq!(settings.policy.roles.get("m1"), Some(&Some(Access::ReadOnly)));
        assert!(!settings.policy.bind_ids && !settings.plain && settings.tls_port == "6000");
        assert_eq!(settings.local.place("lus"), None);
    }
}
