//! The validity period of a certificate.

use std::time::Duration;

use rustls::pki_types::CertificateDer;
use x509_cert::der::{self, Decode as _};

/// The validity period of a certificate, ordered by its end.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Validity {
    /// The end, as the time since the Unix epoch.
    pub ends: Duration,
    /// The time between the beginning and the end.
    pub lifetime: Duration,
}

impl Validity {
    /// The validity period of the certificate in a chain that expires first.
    ///
    /// # Errors
    /// If one of them is not an X.509 certificate.
    pub fn of_chain(chain: &[CertificateDer<'_>]) -> Result<Self, der::Error> {
        let validities = chain.iter().map(Self::of).collect::<Result<Vec<_>, _>>()?;
        Ok(validities.into_iter().min().unwrap_or_default())
    }

    fn of(certificate: &CertificateDer<'_>) -> Result<Self, der::Error> {
        let parsed = x509_cert::Certificate::from_der(certificate)?;
        let validity = parsed.tbs_certificate().validity();
        let (from, until) = (validity.not_before.to_unix_duration(), validity.not_after.to_unix_duration());
        Ok(Self { ends: until, lifetime: until.saturating_sub(from) })
    }
}
