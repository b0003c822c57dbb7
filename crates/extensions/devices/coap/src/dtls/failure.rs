//! Why a handshake fails: a text for the log, and an alert for the client. The library sends no alerts.

use dimpl::{Error, SecurityError};

use super::hello::{DTLS_1_0, DTLS_1_2};

const NO_SUITE: &str = "the client does not offer TLS_PSK_WITH_AES_128_CCM_8, and the node has no other cipher suite and no \
    certificates for DTLS; enable this suite with DTLS 1.2 (mbedTLS: MBEDTLS_KEY_EXCHANGE_PSK_ENABLED and MBEDTLS_CCM_C)";
const NO_EXTENDED_SECRET: &str = "the client does not offer the extended master secret of RFC 7627; enable it \
    (mbedTLS: MBEDTLS_SSL_EXTENDED_MASTER_SECRET, Zephyr: CONFIG_MBEDTLS_SSL_EXTENDED_MASTER_SECRET=y)";

// The descriptions of alerts (RFC 5246, section 7.2).
pub(super) const HANDSHAKE_FAILURE: u8 = 40;
pub(super) const DECODE_ERROR: u8 = 50;
pub(super) const DECRYPT_ERROR: u8 = 51;
pub(super) const PROTOCOL_VERSION: u8 = 70;

#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error("the client offers only DTLS 1.0; enable DTLS 1.2 (mbedTLS: MBEDTLS_SSL_PROTO_TLS1_2)")]
    OldVersion,
    #[error("{}", NO_SUITE)]
    NoSuite,
    #[error("{}", NO_EXTENDED_SECRET)]
    NoExtendedSecret,
    #[error("{}. Also, {}", NO_SUITE, NO_EXTENDED_SECRET)]
    NoSuiteAndNoExtendedSecret,
    #[error("the ClientHello is malformed")]
    Malformed,
    #[error("no [[auth.key]] has the name {0:?}, or that key has expired")]
    UnknownName(String),
    #[error("the client has not proved the key {0:?}; check its secret, and psk_encoding if the key is binary")]
    WrongSecret(String),
    #[error("the client continues a handshake that has ended, or that began at another node or address")]
    UnknownHandshake,
    #[error("the client has ended its handshake with alert {0}; check that it supports the length of its key and name")]
    ClientAlert(u8),
    #[error("the client has not finished its handshake")]
    Timeout,
    #[error("{0}; clients need DTLS 1.2 with TLS_PSK_WITH_AES_128_CCM_8")]
    Other(Error),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            Error::Timeout(_) => Self::Timeout,
            Error::SecurityError(SecurityError::FatalAlert { description }) => Self::ClientAlert(description),
            Error::SecurityError(SecurityError::NoMutuallyAcceptableCipherSuite) => Self::NoSuite,
            Error::SecurityError(SecurityError::ExtendedMasterSecretNotNegotiated) => Self::NoExtendedSecret,
            other => Self::Other(other),
        }
    }
}

impl Failure {
    /// The datagram with the fatal alert. It is shorter than any handshake message. `None` if the client does not wait
    /// for a response.
    pub(super) fn alert(&self) -> Option<Vec<u8>> {
        let description = match self {
            Self::ClientAlert(_) | Self::Timeout => return None,
            Self::OldVersion => return Some(fatal_alert(DTLS_1_0, PROTOCOL_VERSION)),
            Self::Malformed => DECODE_ERROR,
            // Different alerts would show which names exist (RFC 4279, section 2).
            Self::UnknownName(_) | Self::WrongSecret(_) => DECRYPT_ERROR,
            Self::NoSuite
            | Self::NoExtendedSecret
            | Self::NoSuiteAndNoExtendedSecret
            | Self::UnknownHandshake
            | Self::Other(_) => HANDSHAKE_FAILURE,
        };
        Some(fatal_alert(DTLS_1_2, description))
    }
}

fn fatal_alert(version: [u8; 2], description: u8) -> Vec<u8> {
    const ALERT_RECORD: u8 = 21;
    const FATAL: u8 = 2;
    /// Epoch 0, and a number above all records of a handshake. Clients drop a number that they have seen.
    const EPOCH_AND_SEQUENCE: u64 = 1_000;
    const LENGTH: u16 = 2;
    let mut record = vec![ALERT_RECORD];
    record.extend(version);
    record.extend(EPOCH_AND_SEQUENCE.to_be_bytes());
    record.extend(LENGTH.to_be_bytes());
    record.extend([FATAL, description]);
    record
}
