//! The expiry of the certificates on all hosts.

use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime};

use coordinatool_cli_common::remote::client_files;
use coordinatool_system::files::read_whole;
use coordinatool_tls::mover::files::certificates;
use coordinatool_tls::pki::peer::Facts;
use serde::{Deserialize, Deserializer};

use crate::local::this_host;

pub(crate) const SECONDS_PER_DAY: u64 = 86_400;
/// How long before a certificate expires the warnings start. The daemon, the manager and the agents use the
/// same period.
pub(crate) const WARNING_PERIOD: Duration = Duration::from_secs(30 * SECONDS_PER_DAY);

/// The file next to `services.conf` in which `ctool setup` lists the certificates that it has issued. The
/// list includes certificates that cannot be read by connecting to a service, such as a mover's.
const ISSUED_FILE: &str = "certificates.json";
const MAX_FILE_BYTES: u64 = 16 << 20;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct KnownCertificate {
    pub host: String,
    /// The certificate's path or its use.
    pub name: String,
    pub expires: SystemTime,
    pub is_authority: bool,
}

/// The command that has issued a site's certificates.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Issuer {
    #[default]
    Cert,
    Setup,
}

impl Issuer {
    pub(crate) fn how_to_renew(self, is_authority: bool) -> &'static str {
        match (self, is_authority) {
            (Self::Setup, false) => "run `ctool setup renew`",
            (Self::Setup, true) => "run `ctool setup replace-authority`",
            (Self::Cert, false) => {
                "run `ctool cert issue --renew NAME` with the --role of the old certificate, and install \
                 the new files"
            }
            (Self::Cert, true) => {
                "create a new authority with `ctool cert init`, and issue all certificates again"
            }
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Certificates {
    pub issuer: Issuer,
    pub known: Vec<KnownCertificate>,
    /// The reason why [`ISSUED_FILE`] cannot be used, although it exists.
    pub list_error: Option<String>,
}

/// An entry of [`ISSUED_FILE`].
#[derive(Deserialize)]
struct Issued {
    host: String,
    path: String,
    #[serde(deserialize_with = "from_unix_seconds")]
    expires: SystemTime,
    is_authority: bool,
}

fn from_unix_seconds<'de, D: Deserializer<'de>>(deserializer: D) -> Result<SystemTime, D::Error> {
    let time = SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(u64::deserialize(deserializer)?));
    time.ok_or_else(|| serde::de::Error::custom("the time is too far in the future"))
}

impl Certificates {
    pub(super) fn issued_by_setup(services_file: &Path) -> Self {
        let path = services_file.with_file_name(ISSUED_FILE);
        let list = read_whole(&path, MAX_FILE_BYTES)
            .and_then(|content| serde_json::from_slice::<Vec<Issued>>(&content).map_err(io::Error::other));

        let mut certificates = Self { issuer: Issuer::Setup, ..Self::default() };
        match list {
            Ok(list) => certificates.known = list.into_iter().map(KnownCertificate::from).collect(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Self::default(),
            Err(error) => certificates.list_error = Some(format!("cannot read {}: {error}", path.display())),
        }
        certificates
    }

    /// Adds this host's client certificate and the certificate of its authority. An unreadable file is
    /// skipped, because it must be unused: if a listed service needed the file, the command would have failed
    /// earlier.
    pub(crate) fn add_client(&mut self, certificate: Option<&Path>) {
        let files = client_files(certificate);
        let host = this_host();
        for (path, is_authority) in [(files.certificate, false), (files.authority, true)] {
            let chain = certificates(&path).unwrap_or_default();
            let expiries = chain.iter().flat_map(|one| Facts::parse(one)).map(|facts| facts.until);
            if let Some(expires) = expiries.min() {
                let name = path.display().to_string();
                self.known.push(KnownCertificate { host: host.clone(), name, expires, is_authority });
            }
        }
    }

    /// Describes the certificate that expires first.
    pub(crate) fn describe_first_expiry(&self) -> Option<String> {
        let KnownCertificate { host, name, expires, .. } = self.known.iter().min_by_key(|one| one.expires)?;
        Some(format!("the site's next certificate expiry is on {} ({name} on {host})", date(*expires)))
    }
}

impl From<Issued> for KnownCertificate {
    fn from(Issued { host, path, expires, is_authority }: Issued) -> Self {
        Self { host, name: path, expires, is_authority }
    }
}

/// Formats the day in UTC, as `ctool cert show` does.
pub(super) fn date(time: SystemTime) -> String {
    jiff::Timestamp::try_from(time).unwrap_or(jiff::Timestamp::MAX).strftime("%F").to_string()
}
