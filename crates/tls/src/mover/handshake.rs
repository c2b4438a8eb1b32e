//! Peer verification in the TLS handshake: either a certificate from a trusted authority that passes an extra
//! check, or one specific raw public key. All connections between coordinatool's programs use these
//! verifiers, and TLS 1.3 only.

use std::fmt;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{CryptoProvider, verify_tls13_signature, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, OtherError, RootCertStore, SignatureScheme,
};

/// Wraps the reason for rejecting a peer in a rustls error.
pub(crate) fn refused(reason: impl Into<String>) -> rustls::Error {
    #[derive(Debug, thiserror::Error)]
    #[error("{0}")]
    struct Refused(String);
    CertificateError::Other(OtherError(Arc::new(Refused(reason.into())))).into()
}

/// Returns whether a certificate was rejected because no trusted authority has signed it. The reason is
/// `BadSignature` if a trusted authority has the same name as the issuer.
pub fn is_from_other_authority(reason: &CertificateError) -> bool {
    matches!(reason, CertificateError::UnknownIssuer | CertificateError::BadSignature)
}

/// Implements `verify_tls12_signature` for a verifier that rejects TLS 1.2.
macro_rules! no_tls12 {
    () => {
        fn verify_tls12_signature(
            &self,
            _message: &[u8],
            _certificate: &CertificateDer<'_>,
            _signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            Err(rustls::Error::General("TLS 1.2 is not supported".to_owned()))
        }
    };
}
#[cfg(feature = "runtime")]
pub(crate) use no_tls12;

/// Accepts servers whose certificate is signed by a trusted authority and passes `check`.
///
/// This verifier does not compare host names. That is left to `check`, which receives the name that the
/// client connected to.
pub(crate) struct SignedServers<C> {
    roots: Arc<RootCertStore>,
    provider: Arc<CryptoProvider>,
    check: C,
}

impl<C> SignedServers<C>
where
    C: Fn(&CertificateDer<'_>, &ServerName<'_>) -> Result<(), rustls::Error> + Send + Sync,
{
    /// Creates a verifier that trusts the authorities in `roots`.
    pub(crate) fn new(roots: Arc<RootCertStore>, provider: Arc<CryptoProvider>, check: C) -> Self {
        Self { roots, provider, check }
    }
}

impl<C> fmt::Debug for SignedServers<C> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("SignedServers").finish_non_exhaustive()
    }
}

impl<C> ServerCertVerifier for SignedServers<C>
where
    C: Fn(&CertificateDer<'_>, &ServerName<'_>) -> Result<(), rustls::Error> + Send + Sync,
{
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let parsed = ParsedCertificate::try_from(certificate)?;
        let algorithms = self.provider.signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, intermediates, now, algorithms)?;
        (self.check)(certificate, server_name)?;
        Ok(ServerCertVerified::assertion())
    }

    no_tls12!();

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

/// Accepts only the peer that holds the private key for one public key. Both ends use this to authenticate
/// with a pre-shared key.
#[derive(Debug)]
pub struct OnlyThisKey {
    public: SubjectPublicKeyInfoDer<'static>,
    provider: Arc<CryptoProvider>,
}

impl OnlyThisKey {
    pub fn new(public: SubjectPublicKeyInfoDer<'static>, provider: Arc<CryptoProvider>) -> Self {
        Self { public, provider }
    }

    fn check_key(&self, key: &CertificateDer<'_>) -> Result<(), rustls::Error> {
        if key.as_ref() == self.public.as_ref() {
            return Ok(());
        }
        Err(refused("the peer's key was not derived from the configured pre-shared key"))
    }
}

/// Implements the methods that the client and server verifier traits of rustls have in common.
macro_rules! raw_key_signatures {
    () => {
        no_tls12!();

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            presented: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            let key = SubjectPublicKeyInfoDer::from(presented.as_ref());
            let algorithms = &self.provider.signature_verification_algorithms;
            verify_tls13_signature_with_raw_key(message, &key, signature, algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            vec![SignatureScheme::ED25519]
        }

        fn requires_raw_public_keys(&self) -> bool {
            true
        }
    };
}

impl ClientCertVerifier for OnlyThisKey {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        presented: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        self.check_key(presented).map(|()| ClientCertVerified::assertion())
    }

    raw_key_signatures!();
}

impl ServerCertVerifier for OnlyThisKey {
    fn verify_server_cert(
        &self,
        presented: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.check_key(presented).map(|()| ServerCertVerified::assertion())
    }

    raw_key_signatures!();
}
