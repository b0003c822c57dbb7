//! Mutual TLS between nodes.

use std::{fs, path::Path};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};

use super::{counts::Counts, *};
use crate::{MeshTls, StartError, metrics::REFUSED};

type Authority = CertifiedIssuer<'static, KeyPair>;

fn authority() -> Authority {
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

/// Writes a certificate for `name`, its key and the trusted authorities.
fn write(folder: &Path, name: &str, signed_by: &Authority, trusted: &[&Authority]) -> MeshTls {
    let key = KeyPair::generate().unwrap();
    let certificate = CertificateParams::new(vec![name.to_owned()]).unwrap().signed_by(&key, signed_by).unwrap();
    let [cert, key_file, ca] = ["tls.crt", "tls.key", "ca.crt"].map(|file| folder.join(file));
    fs::write(&cert, certificate.pem()).unwrap();
    fs::write(&key_file, key.serialize_pem()).unwrap();
    fs::write(&ca, trusted.iter().map(|authority| authority.pem()).collect::<String>()).unwrap();
    MeshTls { cert, key: key_file, ca, server_name: Some("tickwire-mesh".to_owned()) }
}

fn with(tls: MeshTls, config: ClusterConfig) -> ClusterConfig {
    ClusterConfig { tls: Some(tls), ..config }
}

#[tokio::test]
async fn only_nodes_with_trusted_certificates_link() {
    let (counts, _guard) = Counts::begin();
    let (ours, theirs) = (authority(), authority());
    let folders: Vec<_> = (0..5).map(|_| tempfile::tempdir().unwrap()).collect();
    let a = start(with(write(folders[0].path(), "tickwire-mesh", &ours, &[&ours]), config("a", &[]))).await;
    let seeds = [a.cluster.address()];
    let b = start(with(write(folders[1].path(), "tickwire-mesh", &ours, &[&ours]), config("b", &seeds))).await;
    a.links_with(&b).await;
    assert_eq!(
        a.cluster.request(&b.id(), Lane::Bulk, Part::Market, "x".into(), Duration::from_secs(9)).await.unwrap(),
        "x"
    );
    // All of these nodes know the secret. The first one trusts and uses another authority, the second one has a certificate from another
    // authority, and the third one has a certificate for another name.
    let rejected_files = [
        write(folders[2].path(), "tickwire-mesh", &theirs, &[&theirs]),
        write(folders[3].path(), "tickwire-mesh", &theirs, &[&ours]),
        write(folders[4].path(), "www", &ours, &[&ours]),
    ];
    for (index, tls) in rejected_files.into_iter().enumerate() {
        let before = counts.get(REFUSED, "certificate");
        let rejected = start(with(tls, config(&format!("0{index}"), &seeds))).await;
        // In the last case, only the other node knows the reason.
        counts.wait_for(REFUSED, "certificate", before + if index < 2 { 2 } else { 1 }).await;
        rejected.cluster.wait_for_peers().await;
        assert!(rejected.cluster.nodes().is_empty());
        rejected.end().await;
    }
    let plain = start(config("c", &seeds)).await;
    plain.cluster.wait_for_peers().await;
    assert_eq!(a.cluster.nodes(), [b.id()]);
}

/// An authority is replaced in two steps: first all nodes trust both authorities, then each node gets a certificate from the new one.
#[tokio::test]
async fn valid_new_certificates_are_used_and_invalid_files_are_ignored() {
    let (old, new) = (authority(), authority());
    let [a_folder, b_folder] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let a = start(with(write(a_folder.path(), "tickwire-mesh", &old, &[&old]), config("a", &[]))).await;
    let tls = Arc::clone(a.cluster.mesh.encryption.certificates().unwrap());
    assert!(!tls.reload().unwrap());
    write(a_folder.path(), "tickwire-mesh", &new, &[&old, &new]);
    assert!(tls.reload().unwrap());
    fs::write(a_folder.path().join("tls.key"), "broken").unwrap();
    assert!(tls.reload().unwrap_err().to_string().starts_with("cluster.tls.key: "));
    let files = write(b_folder.path(), "tickwire-mesh", &old, &[&old, &new]);
    let b = start(with(files, config("b", &[a.cluster.address()]))).await;
    a.links_with(&b).await;
}

#[tokio::test]
async fn error_names_the_setting_of_an_invalid_file() {
    let folder = tempfile::tempdir().unwrap();
    let tls = write(folder.path(), "tickwire-mesh", &authority(), &[]);
    let error = Cluster::bind(with(tls.clone(), config("a", &[]))).await.unwrap_err();
    assert!(matches!(error, StartError::Tls(_)) && error.to_string().starts_with("cluster.tls.ca: "), "{error}");
    fs::remove_file(&tls.cert).unwrap();
    let error = Cluster::bind(with(tls, config("a", &[]))).await.unwrap_err();
    assert!(error.to_string().starts_with("cluster.tls.cert: "), "{error}");
}
