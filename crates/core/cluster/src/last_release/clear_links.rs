//! Links in clear text with nodes of 0.7.0, which encrypt only with `cluster.tls`.
//!
//! Anyone on the path can make TLS fail, so a failure only leads to a second attempt. Whether that becomes a link
//! depends on what the peer has said about itself under the protection of the secret.

use tickwire_faults::{mutated, mutations};
use tokio::io::{AsyncBufReadExt as _, BufReader};

use super::is_last_release;
use crate::{
    anonymous_tls::AnonymousTls,
    encryption::{Encryption, ProtectedStream, Protection},
    handshake::HandshakeError,
    membership::NodeInfo,
    network::Duplex,
};

mutations! {
    /// A deliberate bug in the choice between encryption and clear text. The simulation of the real mesh must find it.
    EncryptionMutation:

    /// A node accepts a link in clear text although its peer can encrypt.
    DowngradeAccepted,
}

/// The first byte of a TLS handshake. HTTP/2 begins with a letter.
const TLS_HANDSHAKE: u8 = 22;

/// Whether a connection may become a link. The peer's proof covers its hello, so nobody else can change its version.
pub(crate) fn allows_link(own: &Encryption, connection: Protection, peer: &NodeInfo) -> bool {
    !is_exposed(own, connection) || is_last_release(peer) || mutated(EncryptionMutation::DowngradeAccepted)
}

/// Whether the link to a third node may carry an indirect link. A hello that arrives this way has no proof, so `peer`
/// must be what gossip or an earlier handshake has said.
pub(crate) fn allows_indirect_link(own: &Encryption, through: Protection, peer: &NodeInfo) -> bool {
    !is_exposed(own, through) || is_last_release(peer)
}

const fn is_exposed(own: &Encryption, connection: Protection) -> bool {
    !matches!(own, Encryption::None) && !connection.is_encrypted()
}

/// Whether a link is encrypted up to its peer. A third node forwards an indirect link to 0.7.0 in clear text.
pub(crate) fn is_encrypted_all_the_way(first_step: Protection, peer: &NodeInfo) -> bool {
    match first_step {
        Protection::Clear => false,
        Protection::Bound(_) => !is_last_release(peer),
        Protection::Certificates => true,
    }
}

/// Whether to dial again in clear text. A node of 0.7.0 answers TLS with HTTP/2, and closes the connection.
pub(crate) const fn is_worth_a_clear_attempt(own: &Encryption, failure: &HandshakeError) -> bool {
    matches!((own, failure), (Encryption::Secret(_), HandshakeError::Broken(_)))
}

/// Accepts a connection with or without TLS.
pub(crate) async fn accept_either(
    tls: &AnonymousTls,
    stream: Box<dyn Duplex>,
) -> Result<ProtectedStream, HandshakeError> {
    // Later reads bypass a buffer of this size.
    let mut stream = Box::new(BufReader::with_capacity(1, stream));
    let first = stream.fill_buf().await.map_err(|error| HandshakeError::Broken(error.to_string()))?;

    if first == [TLS_HANDSHAKE] {
        tls.accept(stream).await
    } else {
        Ok(ProtectedStream { stream, protection: Protection::Clear })
    }
}
