//! The certificate files for TLS connections to redis and the Sentinels.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use coordinatool_system::files::read_up_to;
use redis::{ClientTlsConfig, TlsCertificates};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

const MAX_FILE_BYTES: u64 = 4 << 20;
/// The permission bits that the file of a private key must not have. Read permission for the group is
/// allowed.
const FORBIDDEN_KEY_MODE: u32 = 0o037;

/// The paths of PEM files. They are read for each new connection, so renewed certificates need no restart.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TlsFiles {
    /// The trusted certificate authorities. Without this file, those of the operating system are trusted.
    pub ca: Option<PathBuf>,
    /// The client's certificate chain and its private key.
    pub certificate_and_key: Option<(PathBuf, PathBuf)>,
}

/// A certificate or key file that cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("cannot use {path}: {reason}")]
pub struct TlsFileError {
    /// The configuration key that names the file.
    pub key: &'static str,
    path: PathBuf,
    #[source]
    reason: FileDefect,
}

#[derive(Debug, thiserror::Error)]
enum FileDefect {
    #[error(transparent)]
    Unreadable(#[from] io::Error),
    #[error("the file does not contain certificates in PEM format")]
    NoCertificates,
    #[error("the file is accessible to other users (mode {mode:o}); run chmod 600 on it")]
    KeyNotPrivate { mode: u32 },
    #[error("the file does not contain an unencrypted private key in PEM format")]
    NoKey,
    #[error("the key does not work with the certificate in `redis_tls_cert`: {0}")]
    KeyMismatch(#[source] rustls::Error),
}

impl TlsFiles {
    /// Checks that the files are usable.
    ///
    /// # Errors
    /// Fails if a file is unreadable or malformed, or if the key does not match the certificate.
    pub fn check(&self) -> Result<(), TlsFileError> {
        self.load().map(drop)
    }

    pub(super) fn load(&self) -> Result<TlsCertificates, TlsFileError> {
        let mut certificates = TlsCertificates { client_tls: None, root_cert: None };
        if let Some(path) = &self.ca {
            let (pem, _) = read_certificates(path).map_err(file_error("redis_tls_ca", path))?;
            certificates.root_cert = Some(pem);
        }
        if let Some((certificate, key)) = &self.certificate_and_key {
            let (client_cert, chain) =
                read_certificates(certificate).map_err(file_error("redis_tls_cert", certificate))?;
            let client_key = read_key(key, chain).map_err(file_error("redis_tls_key", key))?;
            certificates.client_tls = Some(ClientTlsConfig { client_cert, client_key });
        }
        Ok(certificates)
    }
}

fn file_error(key: &'static str, path: &Path) -> impl FnOnce(FileDefect) -> TlsFileError {
    move |reason| TlsFileError { key, path: path.to_owned(), reason }
}

/// Returns the content and the mode of a file.
fn read(path: &Path) -> io::Result<(Vec<u8>, u32)> {
    let file = File::open(path)?;
    let mode = file.metadata()?.mode();
    Ok((read_up_to(file, MAX_FILE_BYTES)?, mode))
}

fn read_certificates(path: &Path) -> Result<(Vec<u8>, Vec<CertificateDer<'static>>), FileDefect> {
    let (pem, _) = read(path)?;
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&pem).collect();
    match chain {
        Ok(chain) if !chain.is_empty() => Ok((pem, chain)),
        _ => Err(FileDefect::NoCertificates),
    }
}

fn read_key(path: &Path, chain: Vec<CertificateDer<'static>>) -> Result<Vec<u8>, FileDefect> {
    let (pem, mode) = read(path)?;
    if mode & FORBIDDEN_KEY_MODE != 0 {
        return Err(FileDefect::KeyNotPrivate { mode: mode & 0o777 });
    }
    let key = PrivateKeyDer::from_pem_slice(&pem).map_err(|_| FileDefect::NoKey)?;

    // rustls deprecates its ring provider because ring lacks post-quantum key exchange, but all coordinatool
    // programs use ring.
    #[allow(deprecated)]
    let provider = rustls::crypto::ring::default_provider();
    CertifiedKey::from_der(chain, key, &provider).map_err(FileDefect::KeyMismatch)?;
    Ok(pem)
}
