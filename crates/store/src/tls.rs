//! The certificate authorities that sign the certificates of servers.

use std::{fs::File, io::Read as _, path::Path};

use rustls::{
    RootCertStore,
    pki_types::{CertificateDer, pem::PemObject},
};

use crate::StoreError;

/// A bundle of all public authorities has about 250 KB.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// Reads a file with certificates or a key. The size is checked while reading, because pipes and devices have no size.
pub(crate) fn read_pem(file: &Path) -> Result<Vec<u8>, StoreError> {
    let mut pem = Vec::new();
    let reason = match File::open(file).and_then(|open| open.take(FILE_BYTES_MAX + 1).read_to_end(&mut pem)) {
        Ok(len) if len as u64 <= FILE_BYTES_MAX => return Ok(pem),
        Ok(_) => format!("it has more than {FILE_BYTES_MAX} bytes"),
        Err(error) => error.to_string(),
    };
    Err(StoreError::Config(format!("{}: {reason}", file.display())))
}

/// The authorities in a PEM file. Without a file, the authorities of the system. It reads files, so it blocks.
pub(crate) fn authorities(file: Option<&Path>) -> Result<RootCertStore, StoreError> {
    let mut roots = RootCertStore::empty();
    let Some(file) = file else {
        // The system's folder can contain certificates that rustls does not accept.
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        if roots.is_empty() {
            let reason =
                "the system has no certificate authorities: install ca-certificates, or name a file with authorities";
            return Err(StoreError::Config(reason.to_owned()));
        }
        return Ok(roots);
    };
    let invalid = |reason: &dyn ToString| StoreError::Config(format!("{}: {}", file.display(), reason.to_string()));
    for certificate in CertificateDer::pem_slice_iter(&read_pem(file)?) {
        roots.add(certificate.map_err(|error| invalid(&error))?).map_err(|error| invalid(&error))?;
    }
    if roots.is_empty() { Err(invalid(&"the file contains no certificate")) } else { Ok(roots) }
}

#[test]
fn endless_file_is_refused() {
    let error = authorities(Some(Path::new("/dev/zero"))).unwrap_err().to_string();
    assert!(error.contains("/dev/zero: it has more than"), "{error}");
}
