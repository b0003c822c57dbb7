//! The load balancers in `docs/load-balancers.md`, each with the configuration in that page.

use std::{
    env, fs,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::Path,
    sync::atomic::{AtomicU8, Ordering},
};

use tickwire_tests::{
    cluster::{Place, Plan, free_port},
    command, eventually,
    load::Seen,
};
use tokio::{net::TcpStream, process::Child};

use crate::scene::Scene;

/// New addresses for the nodes in the examples. Each node uses the default ports at its own loopback address.
///
/// No two tests share them, because the killed nodes of one can still hold their ports when the next one starts.
fn node_addresses() -> [Ipv4Addr; 2] {
    static NEXT_HOST: AtomicU8 = AtomicU8::new(1);
    [(); 2].map(|()| Ipv4Addr::new(127, 0, 77, NEXT_HOST.fetch_add(1, Ordering::Relaxed)))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs HAProxy and Node.js"]
async fn documented_haproxy_loses_no_update_during_drains() {
    drain_each("haproxy", |file, _| vec!["-db".to_owned(), "-f".to_owned(), file.to_owned()]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs nginx and Node.js"]
async fn documented_nginx_loses_no_update_during_drains() {
    drain_each("nginx", |file, folder| {
        // Temporary paths that an unprivileged process can write to. They depend on the machine, so they are not in the example.
        let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
        let paths: String = paths.iter().map(|path| format!("{path}_temp_path {folder}/{path}; ")).collect();
        let text = fs::read_to_string(file).unwrap();
        fs::write(file, text.replacen("http {", &format!("http {{ access_log off; {paths}"), 1)).unwrap();
        let own = format!("daemon off; master_process off; pid {folder}/pid; error_log stderr;");
        ["-c", file, "-e", "stderr", "-g", &own].map(str::to_owned).into()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Envoy and Node.js"]
async fn documented_envoy_loses_no_update_during_drains() {
    drain_each("envoy", |file, _| {
        let text = fs::read_to_string(file).unwrap();
        ["--config-yaml", &text, "--use-dynamic-base-id", "--concurrency", "2", "--log-level", "warn"]
            .map(str::to_owned)
            .into()
    })
    .await;
}

/// The example configuration with the addresses of this test.
fn example(program: &str, front: SocketAddr, nodes: [Ipv4Addr; 2]) -> String {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/load-balancers.md");
    let page = fs::read_to_string(page).unwrap();
    let section = page.split("\n## ").find(|section| section.to_lowercase().starts_with(program));
    let (_, rest) = section
        .and_then(|section| section.split_once(" test\n"))
        .expect("docs/load-balancers.md has an example for each program");
    let text = rest.split("```").next().unwrap();
    let pairs = [
        ("10.0.0.1", nodes[0].to_string()),
        ("10.0.0.2", nodes[1].to_string()),
        ("bind :8080", format!("bind {front}")),
        ("listen 8080", format!("listen {front}")),
        ("address: 0.0.0.0, port_value: 8080", format!("address: {}, port_value: {}", front.ip(), front.port())),
    ];
    pairs.iter().fold(text.to_owned(), |text, (from, to)| text.replace(from, to))
}

/// Drains the nodes one by one, while publishers and all kinds of clients use the load balancer.
async fn drain_each(program: &str, arguments: impl FnOnce(&str, &str) -> Vec<String>) {
    let nodes = node_addresses();
    let places = nodes.map(|ip| (Place::alone_at(IpAddr::V4(ip)), None));
    // Long enough for two health checks of the examples.
    let plan = Plan { places: places.into(), balancer: None, ..Plan::new(0) }.with(&["drain.delay=3s"]);
    let mut scene = Scene::start("load balancer", plan).await;
    let front = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
    let _balancer = start(program, front, nodes, scene.cluster.folder(), arguments).await;
    scene.cluster.front = Some(front);
    scene.publish_balanced();
    scene.watch_balanced().await;
    scene.watch_balanced().await;
    scene.watch_with_phoenix().await;
    scene.wait_for_updates().await;
    scene.restart_one_by_one().await;
    scene.conclude_with(Seen::assert_whole).await;
}

async fn start(
    program: &str,
    front: SocketAddr,
    nodes: [Ipv4Addr; 2],
    folder: &Path,
    arguments: impl FnOnce(&str, &str) -> Vec<String>,
) -> Child {
    let file = folder.join(format!("{program}.conf"));
    fs::write(&file, example(program, front, nodes)).unwrap();
    let arguments = arguments(file.to_str().unwrap(), folder.to_str().unwrap());
    let unpacked = tickwire_tests::target::tools().join(program);
    let mut command = if unpacked.is_file() { command(unpacked) } else { command(program) };
    let child = command.args(arguments).spawn();
    let child = child.unwrap_or_else(|error| panic!("{program}: {error}; make test-tools installs it"));
    eventually(&format!("{program} listens"), async || TcpStream::connect(front).await.ok()).await;
    child
}
