//! TLS without certificates, for nodes that share a secret.
//!
//! It encrypts a connection, but does not say who is at the other end. The [handshake](crate::handshake) does that: its
//! proofs cover the connection's [`ChannelBinding`], so they are worthless to a relay that terminates TLS.

use std::{io, net::IpAddr, sync::Arc};

use ring::{rand::SystemRandom, signature::Ed25519KeyPair};
use rustls::{
    ClientConfig, ConnectionCommon, DigitallySignedStruct, Error, PeerIncompatible, ServerConfig, SignatureScheme,
    client::{
        Resumption,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    crypto::{WebPkiSupportedAlgorithms, ring::sign::any_eddsa_type, verify_tls13_signature_with_raw_key},
    pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime},
    server::AlwaysResolvesServerRawPublicKeys,
    sign::CertifiedKey,
    version::TLS13,
};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::{
    encryption::{ChannelBinding, ProtectedStream, Protection},
    handshake::HandshakeError,
    network::Duplex,
    tls,
};

/// Both ends of TLS 1.3. The node's key is drawn at its start, and is sent as a raw public key (RFC 7250).
#[derive(Debug)]
pub(crate) struct AnonymousTls {
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
}

impl AnonymousTls {
    pub(crate) fn new() -> Result<Self, Error> {
        let provider = tickwire_trust::crypto_provider();
        let verifier = AnyKey(provider.signature_verification_algorithms);

        let mut server = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&TLS13])?
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(random_key()?)));
        server.send_tls13_tickets = 0;

        let mut client = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_no_client_auth();
        client.resumption = Resumption::disabled();

        Ok(Self { server: Arc::new(server), client: Arc::new(client) })
    }

    /// Runs the TLS handshake on an outgoing connection.
    pub(crate) async fn connect(&self, stream: Box<dyn Duplex>, ip: IpAddr) -> Result<ProtectedStream, HandshakeError> {
        let connector = TlsConnector::from(Arc::clone(&self.client));
        let stream = connector.connect(ServerName::from(ip), stream).await.map_err(|error| failure(&error))?;
        let protection = Protection::Bound(channel_binding(stream.get_ref().1)?);
        Ok(ProtectedStream { stream: Box::new(stream), protection })
    }

    /// Runs the TLS handshake on an incoming connection.
    pub(crate) async fn accept(&self, stream: Box<dyn Duplex>) -> Result<ProtectedStream, HandshakeError> {
        let acceptor = TlsAcceptor::from(Arc::clone(&self.server));
        let stream = acceptor.accept(stream).await.map_err(|error| failure(&error))?;
        let protection = Protection::Bound(channel_binding(stream.get_ref().1)?);
        Ok(ProtectedStream { stream: Box::new(stream), protection })
    }
}

fn random_key() -> Result<Arc<CertifiedKey>, Error> {
    let pair = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).map_err(|_| Error::FailedToGetRandomBytes)?;
    let private = any_eddsa_type(&pair.as_ref().into())?;
    let public = private.public_key().expect("an Ed25519 key has a public part").to_vec();
    Ok(Arc::new(CertifiedKey::new(vec![public.into()], private)))
}

/// The `tls-exporter` value of RFC 9266.
fn channel_binding<Side>(connection: &ConnectionCommon<Side>) -> Result<ChannelBinding, HandshakeError> {
    let exported = connection.export_keying_material([0; 32], b"EXPORTER-Channel-Binding", None);
    exported.map_err(|error| HandshakeError::Broken(error.to_string()))
}

/// Bytes that are not TLS at all say nothing about certificates.
fn failure(error: &io::Error) -> HandshakeError {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(Error::InvalidMessage(_)) => HandshakeError::Broken("the peer does not speak TLS".to_owned()),
        _ => tls::failure(error),
    }
}

/// Accepts every key whose owner has signed the TLS handshake.
#[derive(Debug)]
struct AnyKey(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyKey {
    fn verify_server_cert(
        &self,
        _key: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _key: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(PeerIncompatible::Tls12NotOffered.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        key: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(message, &SubjectPublicKeyInfoDer::from(key.as_ref()), signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}
