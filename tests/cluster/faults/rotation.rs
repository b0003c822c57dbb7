//! Changes the secret and the certificates of a cluster under load, with the steps of the runbook (*Changing the secret of the cluster*, *Changing
//! the certificates of the mesh*). No client may notice.

use std::{fs, path::Path, time::Duration};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use tickwire_tests::{cluster::Plan, eventually, load::Seen};

use crate::scene::Scene;

const FIRST: &str = "the-first-secret-of-thirty-two-bytes-or-more";
/// Longer than the time after which a silent node is declared dead.
const HALFWAY: Duration = Duration::from_secs(8);
const SECOND: &str = "the-second-secret-of-thirty-two-bytes-or-more";

async fn under_load(name: &'static str, plan: Plan) -> Scene {
    let mut scene = Scene::start(name, plan.balanced()).await;
    scene.publish_balanced();
    scene.watch_balanced().await;
    scene.watch_balanced().await;
    scene.wait_for_updates().await;
    scene
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs HAProxy"]
async fn cluster_secret_is_rotated_under_load() {
    let first = format!("cluster.secret={FIRST}");
    let mut scene = under_load("secret", Plan::new(3).with(&[&first])).await;
    let steps = [
        vec![format!("cluster.secret={SECOND}"), format!("cluster.secret_previous={FIRST}")],
        vec![format!("cluster.secret={SECOND}")],
    ];
    for step in steps {
        for node in &mut scene.cluster.nodes {
            node.sets.retain(|set| !set.starts_with("cluster.secret"));
            node.sets.extend(step.iter().cloned());
        }
        scene.restart(0).await;
        // A rollout may take long. During this time, nodes with different secrets must still accept each other's gossip.
        scene.run_for(HALFWAY).await;
        scene.cluster.agree().await;
        scene.restart(1).await;
        scene.restart(2).await;
    }
    scene.conclude_with(Seen::assert_whole).await;
}

type Authority = CertifiedIssuer<'static, KeyPair>;

fn authority() -> Authority {
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

/// Writes the files for all nodes into a folder, like a mounted Secret.
fn write(folder: &Path, signed_by: &Authority, trusted: &[&Authority]) {
    let key = KeyPair::generate().unwrap();
    let params = CertificateParams::new(vec!["tickwire-mesh".to_owned()]).unwrap();
    let certificate = params.signed_by(&key, signed_by).unwrap();
    // A node that reads between two of these writes finds files that do not match. It logs an error and reads them again.
    fs::write(folder.join("ca.crt"), trusted.iter().map(|authority| authority.pem()).collect::<String>()).unwrap();
    fs::write(folder.join("tls.crt"), certificate.pem()).unwrap();
    fs::write(folder.join("tls.key"), key.serialize_pem()).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs HAProxy"]
async fn certificate_authority_is_rotated_under_load() {
    let (old, new, folder) = (authority(), authority(), tempfile::tempdir().unwrap());
    write(folder.path(), &old, &[&old]);
    let file = |setting: &str, name: &str| format!("cluster.tls.{setting}={}", folder.path().join(name).display());
    let sets = [file("cert", "tls.crt"), file("key", "tls.key"), file("ca", "ca.crt")];
    let [cert, key, ca] = sets.each_ref().map(String::as_str);
    let plan = Plan::new(3).with(&[cert, key, ca, "cluster.tls.server_name=tickwire-mesh"]);
    let mut scene = under_load("authority", plan).await;
    scene.cluster.expect_error("the files of cluster.tls cannot be used");
    for (signed_by, trusted) in [(&old, vec![&old, &new]), (&new, vec![&old, &new]), (&new, vec![&new])] {
        let read = |log: &str| log.matches("new links of the mesh use the certificate").count();
        let before: Vec<_> = scene.cluster.nodes.iter().map(|node| read(&node.log())).collect();
        write(folder.path(), signed_by, &trusted);
        eventually("all nodes have read the files", async || {
            let nodes = scene.cluster.nodes.iter().zip(&before);
            nodes.into_iter().all(|(node, before)| read(&node.log()) > *before).then_some(())
        })
        .await;
        scene.wait_for_new_values().await;
    }
    // Open links keep their certificates. A restart opens new links.
    scene.restart_one_by_one().await;
    scene.conclude_with(Seen::assert_whole).await;
}
