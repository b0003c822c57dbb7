//! Chooses how the connections of a link are encrypted.

use std::{net::IpAddr, sync::Arc};

use crate::{
    ClusterConfig, StartError, anonymous_tls::AnonymousTls, handshake::HandshakeError, last_release::clear_links,
    network::Duplex, tls::Tls,
};

/// How a node encrypts its links.
#[derive(Debug)]
pub(crate) enum Encryption {
    /// Not at all. A node without a secret has links only over loopback.
    None,
    /// With TLS that the cluster's secret authenticates.
    Secret(AnonymousTls),
    /// With the mutual TLS of `cluster.tls`.
    Certificates(Arc<Tls>),
}

/// A value that only the two ends of one TLS connection have.
pub(crate) type ChannelBinding = [u8; 32];

/// What protects one connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protection {
    /// Nothing.
    Clear,
    /// TLS with a peer that is unknown until its proof covers this value.
    Bound(ChannelBinding),
    /// TLS with a peer that has shown a trusted certificate.
    Certificates,
}

/// A connection that is ready for HTTP/2.
pub(crate) struct ProtectedStream {
    pub(crate) stream: Box<dyn Duplex>,
    pub(crate) protection: Protection,
}

impl Encryption {
    /// Reads the files of `cluster.tls`, if it is set.
    pub(crate) fn new(config: &ClusterConfig) -> Result<Self, StartError> {
        Ok(match &config.tls {
            Some(files) => Self::Certificates(Arc::new(Tls::new(files.clone())?)),
            None if config.secrets.is_secret() => {
                Self::Secret(AnonymousTls::new().map_err(|cause| StartError::Key { cause: cause.to_string() })?)
            }
            None => Self::None,
        })
    }

    pub(crate) const fn certificates(&self) -> Option<&Arc<Tls>> {
        match self {
            Self::Certificates(tls) => Some(tls),
            Self::None | Self::Secret(_) => None,
        }
    }

    /// Encrypts an outgoing connection.
    pub(crate) async fn connect(&self, stream: Box<dyn Duplex>, ip: IpAddr) -> Result<ProtectedStream, HandshakeError> {
        match self {
            Self::None => Ok(ProtectedStream { stream, protection: Protection::Clear }),
            Self::Secret(tls) => tls.connect(stream, ip).await,
            Self::Certificates(tls) => {
                let stream = Box::new(tls.connect(stream, ip).await?);
                Ok(ProtectedStream { stream, protection: Protection::Certificates })
            }
        }
    }

    /// Encrypts an incoming connection.
    pub(crate) async fn accept(&self, stream: Box<dyn Duplex>) -> Result<ProtectedStream, HandshakeError> {
        match self {
            Self::None => Ok(ProtectedStream { stream, protection: Protection::Clear }),
            Self::Secret(tls) => clear_links::accept_either(tls, stream).await,
            Self::Certificates(tls) => {
                let stream = Box::new(tls.accept(stream).await?);
                Ok(ProtectedStream { stream, protection: Protection::Certificates })
            }
        }
    }
}

impl Protection {
    pub(crate) const fn is_encrypted(&self) -> bool {
        !matches!(self, Self::Clear)
    }

    /// What a proof on this connection must cover.
    pub(crate) const fn binding(&self) -> Option<&ChannelBinding> {
        match self {
            Self::Bound(binding) => Some(binding),
            Self::Clear | Self::Certificates => None,
        }
    }
}
