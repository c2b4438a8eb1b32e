//! Pre-shared keys: a secret file that only the daemon and its movers hold.
//!
//! Both ends derive the same two Ed25519 keys from the file, one for the daemon and one for its peers
//! (HKDF-SHA256, RFC 5869), and present them as raw public keys (RFC 7250). A valid signature proves that the
//! peer holds the file.
//!
//! Session keys come from the normal TLS 1.3 key exchange, so an attacker who steals the file cannot decrypt
//! traffic that was recorded earlier. The scheme does not depend on clocks. A handshake cannot be replayed,
//! because each signature covers random numbers from both ends.
//!
//! The file contains one line of base64 that encodes at least 32 random bytes. Lines that begin with `#` are
//! skipped.

use std::collections::BTreeSet;
use std::fmt;
use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::hkdf;
use ring::rand::SecureRandom;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, SubjectPublicKeyInfoDer};
use rustls::sign::{CertifiedKey, SigningKey};

use super::files::{self, FileError};
use super::protocol::ALPN_PSK;

/// The minimum length of a key, and the length of a new key, in bytes.
pub const BYTES: usize = 32;
const MAX_KEY_BYTES: usize = 1024;
/// A key is rejected as not random if it has fewer distinct byte values than this. 32 random bytes have 30
/// distinct values on average, and almost never this few.
const MIN_DISTINCT_BYTES: usize = 12;

/// These constants are part of the protocol: changing one changes the derived keys.
const SALT: &[u8] = b"coordinatool mover protocol, pre-shared key, version 1";
const SERVER: &[u8] = b"ed25519 server";
const CLIENT: &[u8] = b"ed25519 client";
const ID: &[u8] = b"key id";

/// The PKCS #8 header (RFC 8410) that precedes the seed of an Ed25519 key.
const PKCS8_ED25519: [u8; 16] =
    [0x30, 0x2e, 0x02, 0x01, 0x00, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20];

/// The reason why the content of a key file is unusable. No variant includes the key.
#[derive(Debug, thiserror::Error)]
enum KeyError {
    #[error("the file contains no key; create one with `ctool psk new FILE`")]
    Missing,
    #[error("the file contains more than one key")]
    Several,
    /// The decoder's error is dropped, because it names a byte of the key.
    #[error("the key is not one line of base64")]
    NotBase64,
    #[error("the key has {0} bytes, but must have {BYTES} to {MAX_KEY_BYTES}")]
    Length(usize),
    #[error("the key is not random: it has too few distinct bytes")]
    NotRandom,
    #[error("cannot derive TLS keys from the pre-shared key")]
    Derivation,
    #[error(transparent)]
    SigningKey(#[from] rustls::Error),
}

/// The id and the two signing keys that are derived from a key file.
#[derive(Clone)]
pub struct Psk {
    id: String,
    server: Arc<dyn SigningKey>,
    client: Arc<dyn SigningKey>,
}

impl fmt::Debug for Psk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Psk").field("id", &self.id).finish_non_exhaustive()
    }
}

impl Psk {
    /// Reads a key file.
    ///
    /// # Errors
    /// Fails if the file is invalid or other users can access it. The error names the file, and never
    /// includes its content.
    pub fn read(path: &Path) -> Result<Self, FileError> {
        let text = files::read_secret(path)?;
        Self::decode(&text).map_err(|error| FileError::new(path, error))
    }

    /// Parses the content of a key file. Error messages never include the key.
    pub fn parse(text: &str) -> Result<Self, String> {
        Self::decode(text).map_err(|error| error.to_string())
    }

    fn decode(text: &str) -> Result<Self, KeyError> {
        let mut lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
        let line = lines.next().ok_or(KeyError::Missing)?;
        if lines.next().is_some() {
            return Err(KeyError::Several);
        }
        let secret = STANDARD.decode(line).map_err(|_| KeyError::NotBase64)?;
        Self::derive(&secret)
    }

    fn derive(secret: &[u8]) -> Result<Self, KeyError> {
        if !(BYTES..=MAX_KEY_BYTES).contains(&secret.len()) {
            return Err(KeyError::Length(secret.len()));
        }
        let distinct_bytes: BTreeSet<&u8> = secret.iter().collect();
        if distinct_bytes.len() < MIN_DISTINCT_BYTES {
            return Err(KeyError::NotRandom);
        }

        // Each value is derived with its own label, so the public id reveals nothing about the keys.
        let master = hkdf::Salt::new(hkdf::HKDF_SHA256, SALT).extract(secret);
        let id = expand(&master, ID)?[..8].iter().map(|byte| format!("{byte:02x}")).collect();
        Ok(Self { id, server: signing_key(&master, SERVER)?, client: signing_key(&master, CLIENT)? })
    }

    /// Returns the key's id, which is not secret: 16 hexadecimal digits.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the ALPN name with which a client selects this key.
    pub fn alpn(&self) -> Vec<u8> {
        format!("{ALPN_PSK}{}", self.id).into_bytes()
    }

    /// Returns the key that the daemon presents.
    pub fn server(&self) -> Result<Arc<CertifiedKey>, rustls::Error> {
        certified(&self.server)
    }

    /// Returns the key that movers and clients present.
    pub fn client(&self) -> Result<Arc<CertifiedKey>, rustls::Error> {
        certified(&self.client)
    }

    /// Returns the public key that a client expects from the daemon.
    pub(super) fn server_public(&self) -> Result<SubjectPublicKeyInfoDer<'static>, rustls::Error> {
        public(&self.server)
    }

    /// Returns the public key that the daemon expects from a client.
    pub fn client_public(&self) -> Result<SubjectPublicKeyInfoDer<'static>, rustls::Error> {
        public(&self.client)
    }
}

fn expand(master: &hkdf::Prk, label: &[u8]) -> Result<[u8; 32], KeyError> {
    let mut bytes = [0; 32];
    master
        .expand(&[label], hkdf::HKDF_SHA256)
        .and_then(|derived| derived.fill(&mut bytes))
        .map_err(|_| KeyError::Derivation)?;
    Ok(bytes)
}

fn signing_key(master: &hkdf::Prk, label: &[u8]) -> Result<Arc<dyn SigningKey>, KeyError> {
    let mut document = PKCS8_ED25519.to_vec();
    document.extend_from_slice(&expand(master, label)?);
    Ok(rustls::crypto::ring::sign::any_eddsa_type(&PrivatePkcs8KeyDer::from(document))?)
}

fn public(key: &Arc<dyn SigningKey>) -> Result<SubjectPublicKeyInfoDer<'static>, rustls::Error> {
    let public = key
        .public_key()
        .ok_or_else(|| rustls::Error::General("the signing key has no public key".to_owned()))?;
    Ok(public.into_owned())
}

fn certified(key: &Arc<dyn SigningKey>) -> Result<Arc<CertifiedKey>, rustls::Error> {
    // TLS sends a raw public key in place of the certificate.
    let shown = CertificateDer::from(public(key)?.to_vec());
    Ok(Arc::new(CertifiedKey::new(vec![shown], Arc::clone(key))))
}

/// Writes a new key to a file that only its owner can read, and returns the key's id.
///
/// # Errors
/// Fails if the file cannot be written. An existing file is never overwritten.
pub fn create(path: &Path) -> Result<String, FileError> {
    let failed = |error: std::io::Error| FileError::new(path, error);
    let mut secret = [0; BYTES];
    let random = ring::rand::SystemRandom::new();
    random.fill(&mut secret).map_err(|_| FileError::new(path, "cannot get random bytes from the system"))?;
    let psk = Psk::derive(&secret).map_err(|error| FileError::new(path, error))?;

    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path).map_err(failed)?;
    let text = format!("# coordinatool pre-shared key {}\n{}\n", psk.id(), STANDARD.encode(secret));
    file.write_all(text.as_bytes()).and_then(|()| file.sync_all()).map_err(failed)?;
    Ok(psk.id)
}
