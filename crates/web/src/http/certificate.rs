//! The HTTPS server certificate: either the configured one, or one issued by a CA that the web UI creates for
//! itself.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use coordinatool_tls::mover::files::{certificates, read_key};
use coordinatool_tls::pki;
use coordinatool_tls::pki::authority::Request;
use coordinatool_tls::pki::{Authority, Identity, Paths, Role};
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;

use crate::files::at;

#[derive(Debug, Clone)]
pub(crate) enum Certificate {
    Given {
        certificate: PathBuf,
        key: PathBuf,
    },
    /// A self-issued certificate. The CA in `directory` is separate from the cluster's CA, so managers and
    /// agents do not trust it.
    Own {
        directory: PathBuf,
        address: IpAddr,
    },
}

impl Certificate {
    /// Loads the certificate. A self-issued certificate is first created or renewed if necessary. Blocks on
    /// disk I/O.
    pub(crate) fn load(&self) -> io::Result<Arc<ServerConfig>> {
        let (certificate, key) = match self {
            Self::Given { certificate, key } => (certificate.clone(), key.clone()),
            Self::Own { directory, address } => ensure_self_issued(directory, *address)
                .map(|own| (own.certificate, own.key))
                .map_err(io::Error::other)?,
        };
        let chain = certificates(&certificate).map_err(io::Error::other)?;
        let secret = PrivateKeyDer::from_pem_slice(read_key(&key).map_err(io::Error::other)?.as_bytes())
            .map_err(at(&key))?;
        let builder = ServerConfig::builder_with_provider(coordinatool_tls::mover::provider())
            .with_safe_default_protocol_versions();
        let mut config = builder
            .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, secret))
            .map_err(at(&certificate))?;
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(Arc::new(config))
    }
}

pub(crate) fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().to_lowercase()
}

/// Returns the paths of the self-issued certificate, after creating or renewing it if necessary.
fn ensure_self_issued(directory: &Path, address: IpAddr) -> Result<Paths, pki::Error> {
    let mut request = Request::new("localhost", Role::Server);
    let name = host_name();
    if rustls::pki_types::DnsName::try_from(&*name).is_ok() {
        request.other_names.push(name.clone());
    }
    request.addresses = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into(), address].into();
    request.addresses.retain(|address| !address.is_unspecified());

    let paths = Paths::in_directory(directory, &request.name);
    if Identity::load(&paths).is_ok_and(|existing| satisfies(&existing, &request)) {
        return Ok(paths);
    }

    request.renew = paths.key.exists() || paths.certificate.exists();
    let authority = if paths.authority.exists() {
        Authority::open(directory)?
    } else {
        Authority::create(directory, &format!("web UI on {name}"))?
    };
    authority.issue(&request)
}

/// Returns whether a certificate needs no renewal, and has all the requested names and addresses.
fn satisfies(existing: &Identity, request: &Request) -> bool {
    existing.warnings(SystemTime::now()).is_empty()
        && request.other_names.iter().all(|name| existing.peer().dns_names.contains(name))
        && request.addresses.iter().all(|address| existing.peer().addresses.contains(address))
}
