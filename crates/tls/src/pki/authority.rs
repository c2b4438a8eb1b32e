//! A minimal certificate authority for sites that have none. It consists of a directory with a certificate
//! and a key.

use std::fs;
use std::io::ErrorKind;
use std::net::IpAddr;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use coordinatool_system::atomic_file;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, SanType,
};

use super::error::Error;
use super::identity::Identity;
use super::paths::Paths;
use super::role::Role;
use crate::mover::files;

/// Certificates are backdated by this much, to tolerate clocks that are behind.
const CLOCK_SKEW_ALLOWANCE: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(86_400);
const KEY_MODE: u32 = 0o600;
const CERTIFICATE_MODE: u32 = 0o644;

/// A certificate authority that is stored in a directory as `ca.crt` and `ca.key`.
pub struct Authority {
    directory: PathBuf,
    issuer: Issuer<'static, KeyPair>,
}

impl std::fmt::Debug for Authority {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Authority").field("directory", &self.directory).finish_non_exhaustive()
    }
}

/// The parameters of a certificate to issue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// The host name as in the configuration, without a port, or an IP address.
    pub name: String,
    /// Additional names.
    pub other_names: Vec<String>,
    /// Additional IP addresses.
    pub addresses: Vec<IpAddr>,
    pub role: Role,
    /// The start of the validity period.
    pub from: SystemTime,
    /// The length of the validity period.
    pub valid: Duration,
    /// Replace an existing certificate. The key and the certificate are replaced one after the other; a
    /// program that reloads them in between keeps its previous pair.
    pub renew: bool,
}

impl Request {
    /// Creates a request for one name, valid for two years starting one hour ago.
    pub fn new(name: &str, role: Role) -> Self {
        Self {
            name: name.to_owned(),
            other_names: Vec::new(),
            addresses: Vec::new(),
            role,
            from: SystemTime::now() - CLOCK_SKEW_ALLOWANCE,
            valid: 2 * 365 * DAY,
            renew: false,
        }
    }
}

/// A new certificate and its private key, both in PEM format.
pub struct Issued {
    pub certificate: String,
    pub key: String,
}

impl Authority {
    /// Creates an authority for a cluster, valid for ten years. Creates the directory if necessary, and fails
    /// if it already contains an authority.
    pub fn create(directory: &Path, cluster: &str) -> Result<Self, Error> {
        let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(directory);
        made.map_err(|error| Error::file(directory, error))?;

        let from = SystemTime::now() - CLOCK_SKEW_ALLOWANCE;
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, format!("{cluster} coordinatool CA"));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.not_before = from.into();
        params.not_after = (from + 3653 * DAY).into();
        let key = KeyPair::generate().map_err(Error::other)?;
        let certificate = params.self_signed(&key).map_err(Error::other)?;

        let paths = Self::paths(directory);
        if paths.certificate.exists() {
            return Err(Error::Exists(paths.certificate));
        }
        create_file(&paths.key, &key.serialize_pem(), KEY_MODE)?;
        create_file(&paths.certificate, &certificate.pem(), CERTIFICATE_MODE)?;
        Ok(Self { directory: directory.to_owned(), issuer: Issuer::new(params, key) })
    }

    /// Opens the authority in a directory.
    pub fn open(directory: &Path) -> Result<Self, Error> {
        let paths = Self::paths(directory);
        let key = KeyPair::from_pem(&files::read_key(&paths.key)?)
            .map_err(|error| Error::file(&paths.key, error))?;
        let certificate = files::read(&paths.certificate)?;
        let issuer = Issuer::from_ca_cert_pem(&certificate, key)
            .map_err(|error| Error::file(&paths.certificate, error))?;
        // Verify that the key matches the certificate.
        Identity::load(&paths)?;
        Ok(Self { directory: directory.to_owned(), issuer })
    }

    /// Issues a certificate as `NAME.crt` and `NAME.key` in the authority's directory. The administrator then
    /// copies both, with `ca.crt`, to the host.
    ///
    /// Fails if either file exists. With [`Request::renew`], fails if neither exists.
    pub fn issue(&self, request: &Request) -> Result<Paths, Error> {
        if !is_usable_as_file_name(&request.name) {
            return Err(Error::Name(request.name.clone()));
        }
        let issued = self.sign(request)?;

        // Check both files first, so that a refusal never leaves a new key without its certificate. For a
        // renewal, one existing file is enough, so that an incomplete pair can be repaired.
        let paths = Paths::in_directory(&self.directory, &request.name);
        let existing = [&paths.certificate, &paths.key].into_iter().find(|path| path.exists());
        match existing {
            Some(path) if !request.renew => return Err(Error::Exists(path.clone())),
            // A mistyped name must not create a new certificate.
            None if request.renew => return Err(Error::NothingToRenew(paths.certificate)),
            _ => {}
        }

        let write = if request.renew { replace_file } else { create_file };
        write(&paths.key, &issued.key, KEY_MODE)?;
        write(&paths.certificate, &issued.certificate, CERTIFICATE_MODE)?;
        Ok(paths)
    }

    /// Issues a certificate without writing a file.
    pub fn sign(&self, request: &Request) -> Result<Issued, Error> {
        let mut parameters = certificate_parameters(request)?;
        let role_uri = request.role.uri().try_into().map_err(Error::other)?;
        parameters.subject_alt_names.push(SanType::URI(role_uri));
        self.sign_new_key(&parameters)
    }

    /// Like [`Self::sign`], for a program that knows no roles, such as redis. The role of `request` only
    /// decides whether the certificate is valid for a client, a server or both, so the certificate gives no
    /// access to a coordinatool service.
    pub fn sign_without_role(&self, request: &Request) -> Result<Issued, Error> {
        self.sign_new_key(&certificate_parameters(request)?)
    }

    fn sign_new_key(&self, parameters: &CertificateParams) -> Result<Issued, Error> {
        let key = KeyPair::generate().map_err(Error::other)?;
        let certificate = parameters.signed_by(&key, &self.issuer).map_err(Error::other)?;
        Ok(Issued { certificate: certificate.pem(), key: key.serialize_pem() })
    }

    /// Returns the paths of the authority's own certificate and key.
    pub fn paths(directory: &Path) -> Paths {
        Paths::in_directory(directory, "ca")
    }
}

/// Returns whether `NAME.crt` is a plain file in the authority's directory, and not the authority's own.
fn is_usable_as_file_name(name: &str) -> bool {
    name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_' | b':'))
        && !name.starts_with(['.', '-'])
        && name != "ca"
}

/// Returns the content of a certificate for `request`: its validity, names and permitted uses.
fn certificate_parameters(request: &Request) -> Result<CertificateParams, Error> {
    let mut params = CertificateParams::default();
    params.not_before = request.from.into();
    params.not_after = (request.from + request.valid).into();

    // The holder's names.
    params.distinguished_name.push(DnType::CommonName, request.name.as_str());
    for name in std::iter::once(&request.name).chain(&request.other_names) {
        params.subject_alt_names.push(alternative_name(name)?);
    }
    params.subject_alt_names.extend(request.addresses.iter().copied().map(SanType::IpAddress));

    // The key cannot sign certificates, and works only on the side of a connection that the role needs.
    params.is_ca = IsCa::ExplicitNoCa;
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = match request.role {
        // An agent is the TLS server, because the manager connects to it.
        Role::Agent => vec![ExtendedKeyUsagePurpose::ServerAuth],
        Role::Server => vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth],
        Role::Manager | Role::Admin | Role::Mover | Role::ReadOnly | Role::Web => {
            vec![ExtendedKeyUsagePurpose::ClientAuth]
        }
    };
    Ok(params)
}

fn alternative_name(name: &str) -> Result<SanType, Error> {
    if let Ok(address) = name.parse() {
        return Ok(SanType::IpAddress(address));
    }
    let is_name = rustls::pki_types::DnsName::try_from(name).is_ok() && !name.ends_with('.');
    let wrong = || Error::Name(name.to_owned());
    let dns = name.try_into().map_err(|_| wrong())?;
    if is_name { Ok(SanType::DnsName(dns)) } else { Err(wrong()) }
}

/// Writes a file atomically. Fails if the file exists.
fn create_file(path: &Path, text: &str, mode: u32) -> Result<(), Error> {
    atomic_file::create(path, text.as_bytes(), mode).map_err(|error| match error.kind() {
        ErrorKind::AlreadyExists => Error::Exists(path.to_owned()),
        _ => Error::file(path, error),
    })
}

fn replace_file(path: &Path, text: &str, mode: u32) -> Result<(), Error> {
    atomic_file::replace(path, text.as_bytes(), mode).map_err(|error| Error::file(path, error))
}
