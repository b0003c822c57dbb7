//! Items that only the crates of Tickwire use. They may change in any release.

pub use crate::{
    authorities::{BadAuthority, CertificateError, parse_authorities, parse_certificates, system_authorities},
    files::{PEM_BYTES_MAX, read_bounded},
};
