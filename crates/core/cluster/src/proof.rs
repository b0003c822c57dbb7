//! Proofs that a node knows the cluster's secret, without sending the secret.

use bytes::Bytes;
use ring::{
    digest::{self, SHA256},
    hmac,
    rand::{SecureRandom as _, SystemRandom},
};

use crate::{Secrets, encryption::Protection};

/// SHA-256 of both hellos of a handshake. It identifies a link, because each hello contains a new nonce.
pub(crate) type Transcript = [u8; 32];

/// Who proves what. A proof for one role is not valid for another one.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Role {
    /// The node that has dialled.
    Dialler,
    /// The node that was dialled.
    Responder,
    /// The node that has dialled, on its second stream for the bulk lane.
    Bulk,
    /// The node that was dialled, in its welcome on either stream.
    Welcome,
}

impl Role {
    const fn label(self) -> &'static [u8] {
        match self {
            Self::Dialler => b"dialler",
            Self::Responder => b"answerer",
            Self::Bulk => b"bulk",
            Self::Welcome => b"welcome",
        }
    }
}

/// The keys for proofs: one for the current secret, and one for the previous secret while it is being rotated.
pub(crate) struct ProofKeys {
    keys: Vec<hmac::Key>,
    random: SystemRandom,
}

impl ProofKeys {
    pub(crate) fn new(secrets: &Secrets) -> Self {
        let keys = secrets.keys(&[b"tickwire mesh link 1"]).map(|key| hmac::Key::new(hmac::HMAC_SHA256, &key));
        Self { keys: keys.collect(), random: SystemRandom::new() }
    }

    /// 32 random bytes. `None` if the system's random number generator fails.
    pub(crate) fn nonce(&self) -> Option<[u8; 32]> {
        let mut nonce = [0; 32];
        self.random.fill(&mut nonce).ok()?;
        Some(nonce)
    }

    /// One proof for each key, because some peers know only the old secret during a rotation.
    pub(crate) fn prove(&self, role: Role, transcript: &Transcript, connection: Protection) -> Vec<Bytes> {
        let statement = statement(role, transcript, connection);
        let sign = |key| Bytes::copy_from_slice(hmac::sign(key, &statement).as_ref());
        self.keys.iter().map(sign).collect()
    }

    /// Whether one of the proofs was made with one of the keys.
    pub(crate) fn verify(&self, role: Role, transcript: &Transcript, connection: Protection, proofs: &[Bytes]) -> bool {
        const PROOFS_MAX: usize = 4;
        let statement = statement(role, transcript, connection);
        let is_valid = |proof: &Bytes| self.keys.iter().any(|key| hmac::verify(key, &statement, proof).is_ok());
        proofs.iter().take(PROOFS_MAX).any(is_valid)
    }
}

fn statement(role: Role, transcript: &Transcript, connection: Protection) -> Vec<u8> {
    let mut statement = [role.label(), transcript].concat();
    statement.extend(connection.binding().into_iter().flatten());
    statement
}

/// Hashes both hellos as they were sent.
pub(crate) fn transcript(dialler: &[u8], responder: &[u8]) -> Transcript {
    let mut context = digest::Context::new(&SHA256);
    context.update(&(dialler.len() as u64).to_be_bytes());
    context.update(dialler);
    context.update(responder);
    let mut transcript = [0; 32];
    transcript.copy_from_slice(context.finish().as_ref());
    transcript
}

impl std::fmt::Debug for ProofKeys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Identity").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TLS: Protection = Protection::Bound([1; 32]);

    fn proof_keys(current: &[u8], previous: Option<&[u8]>) -> ProofKeys {
        ProofKeys::new(&Secrets::new("test", Some(current), previous))
    }

    #[test]
    fn proof_is_valid_for_one_role_one_link_one_connection_and_one_secret() {
        let (one, transcript) = (proof_keys(b"x", None), transcript(b"a", b"b"));
        let proofs = one.prove(Role::Dialler, &transcript, TLS);
        assert!(one.verify(Role::Dialler, &transcript, TLS, &proofs));
        assert!(!one.verify(Role::Dialler, &transcript, Protection::Bound([2; 32]), &proofs));
        assert!(!one.verify(Role::Dialler, &transcript, Protection::Clear, &proofs));
        assert!(!one.verify(Role::Responder, &transcript, TLS, &proofs));
        assert!(!one.verify(Role::Dialler, &super::transcript(b"ab", b""), TLS, &proofs));
        assert!(!proof_keys(b"y", None).verify(Role::Dialler, &transcript, TLS, &proofs));
        assert!(!one.verify(Role::Dialler, &transcript, TLS, &[]));
    }

    #[test]
    fn proofs_are_valid_during_a_secret_rotation() {
        let (old, both, transcript) = (proof_keys(b"x", None), proof_keys(b"y", Some(b"x")), transcript(b"a", b"b"));
        for (from, to) in [(&old, &both), (&both, &old), (&both, &both)] {
            assert!(to.verify(Role::Dialler, &transcript, TLS, &from.prove(Role::Dialler, &transcript, TLS)));
        }
    }
}
