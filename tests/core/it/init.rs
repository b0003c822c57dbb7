//! `tickwire init`: its files, and the commands that it prints.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    net::TcpListener,
    os::unix::fs::{MetadataExt as _, symlink},
    path::{Path, PathBuf},
    process::Output,
};

use rustix::process::{Pid, kill_process_group};
use serde_json::{Value, json};
use tempfile::TempDir;
use tickwire_tests::{
    Signal, binary,
    cluster::Place,
    command, data,
    databases::{Database, Kind},
    eventually, fixtures, soon,
};
use tokio::process::{Child, Command};

/// An empty directory, and a shell in it that finds `tickwire`.
struct Installation(TempDir);

impl Installation {
    fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("my quotes")).unwrap();
        symlink(binary(), root.path().join("tickwire")).unwrap();
        Self(root)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join("my quotes").join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    fn shell(&self, script: &str) -> Command {
        let mut shell = command("bash");
        shell.args(["-ec", script]).current_dir(self.path("")).env("XDG_RUNTIME_DIR", self.0.path());
        shell.env("PATH", format!("{}:{}", self.0.path().display(), std::env::var("PATH").unwrap()));
        shell.env("TICKWIRE_DRAIN__DELAY", "0s").env("TICKWIRE_DRAIN__SPREAD", "200ms");
        if self.path("secrets/tls.crt").exists() {
            shell.env("TICKWIRE_CA", "secrets/tls.crt");
        }
        shell
    }

    async fn output(&self, script: &str) -> Output {
        soon(script, self.shell(script).output()).await.unwrap()
    }

    /// The standard output of a script that must succeed.
    async fn run(&self, script: &str) -> String {
        let output = self.output(script).await;
        assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    /// Runs commands until they have printed a price. Their jobs keep running.
    async fn until_price(&self, commands: &str, recordings: &Path) -> Jobs {
        let mut shell = self.shell(&format!("trap : TERM; trap wait EXIT\n{commands}"));
        shell.env("RECORDINGS", recordings).stdout(File::create(self.path("../output")).unwrap());
        let jobs = Jobs(shell.process_group(0).spawn().unwrap());
        for text in ["ok  update", "\"bid\""] {
            eventually(text, async || self.read("../output").contains(text).then_some(())).await;
        }
        jobs
    }

    /// The bid that a node shows with a token. Asserts that it shows nothing without one.
    async fn locked_bid(&self, url: &str) -> String {
        let watch = format!("tickwire watch EURUSD --count 1 --url {url}");
        let refused = self.output(&watch).await;
        assert_eq!((refused.status.code(), refused.stdout.len()), (Some(1), 0), "{refused:?}");

        tickwire_trust::install_crypto_provider();
        let ca = fs::read(self.path("secrets/tls.crt")).map(|pem| reqwest::Certificate::from_pem(&pem).unwrap());
        let http = reqwest::Client::builder().tls_certs_only(ca).build().unwrap();
        for path in ["v1/quotes", "v1/quotes/EURUSD", "v1/bars/EURUSD", "v1/symbols"] {
            assert_eq!(http.get(format!("{url}/{path}")).send().await.unwrap().status(), 401, "{url}/{path}");
        }
        // UDF reports an error for each symbol, with status 200.
        let udf = http.get(format!("{url}/udf/quotes?symbols=EURUSD")).send().await.unwrap();
        let udf: Value = udf.json().await.unwrap();
        assert!(udf["d"][0]["code"] == "unauthorized" && udf["d"][0]["v"] == json!({}), "{udf}");

        let watch = format!("{watch} --token $(tickwire token --sub bob --allow 'ticker:*' -c tickwire.toml)");
        eventually("the node serves the quote", async || {
            let snapshot: Value = serde_json::from_str(&self.run(&watch).await).unwrap();
            snapshot["payload"]["quote"]["bid"].as_str().map(str::to_owned)
        })
        .await
    }

    /// Runs the manual's commands for this.
    async fn create_certificates(&self) {
        let page = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/install.md")).unwrap();
        let blocks = page.split("```").filter_map(|block| block.strip_prefix("sh\n"));
        self.run(&blocks.filter(|block| block.contains("openssl req")).collect::<String>()).await;
    }

    fn recording(&self) -> PathBuf {
        fixtures::write(
            self.0.path(),
            "ticks.csv",
            "symbol,time,bid,ask\nEURUSD,2026-01-05T13:00:00Z,1.1,1.2\nEURUSD,2026-01-05T13:00:01Z,1.1,1.3\n",
        )
    }
}

/// A shell with its background jobs.
struct Jobs(Child);

impl Jobs {
    fn terminate(&self) {
        if let Some(group) = self.0.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
            let _ = kill_process_group(group, Signal::TERM);
        }
    }

    async fn stop(mut self) {
        self.terminate();
        soon("the nodes stop", self.0.wait()).await.unwrap();
    }
}

impl Drop for Jobs {
    fn drop(&mut self) {
        self.terminate();
    }
}

/// A value for `--port` below the ports of other tests, and a listener that reserves its range.
fn reserve_ports() -> (u16, TcpListener) {
    let reserve = |first: u16| {
        let reservation = TcpListener::bind(("127.0.0.1", first + 2)).ok()?;
        let is_free = |http| Place::local([http, http + 1, http + 40, http + 100]).is_free();
        [first, first + 10, first + 20].into_iter().all(is_free).then_some((first, reservation))
    };
    (6_100..7_150).step_by(130).find_map(reserve).expect("free ports")
}

/// Runs the printed commands, checks every node, and does both again without the replay.
async fn follow_steps(setup: &Installation, steps: &str, recordings: &Path, urls: &[String]) {
    let mut commands: Vec<_> = steps.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).collect();
    assert_eq!(commands.len(), 5, "{steps}");
    assert!(commands.iter().all(|line| line.matches("tickwire ").count() <= 1), "{steps}");
    let jobs = setup.until_price(steps, recordings).await;
    for url in urls {
        setup.locked_bid(url).await;
    }
    jobs.stop().await;

    commands.retain(|line| !line.starts_with("tickwire replay"));
    assert_eq!(commands.len(), 4);
    let jobs = setup.until_price(&commands.join("\n"), recordings).await;
    let mut bids = BTreeSet::new();
    for url in urls {
        bids.insert(setup.locked_bid(url).await);
    }
    assert_eq!(bids.len(), 1, "{bids:?}");
    jobs.stop().await;
}

#[tokio::test]
async fn five_commands_give_three_locked_nodes_that_keep_recorded_quotes() {
    let Some(recordings) = data::folder("init") else { return };
    let setup = Installation::new();
    let (port, _reservation) = reserve_ports();
    let steps = setup.run(&format!("tickwire init --cluster --port {port}")).await;
    let urls = [0, 10, 20].map(|offset| format!("http://127.0.0.1:{}", port + offset));
    follow_steps(&setup, &steps, &recordings, &urls).await;
}

#[tokio::test]
async fn single_node_is_locked_and_keeps_its_quotes() {
    let setup = Installation::new();
    let (port, _reservation) = reserve_ports();
    let steps = setup.run(&format!("tickwire init --port {port}")).await;
    follow_steps(&setup, &steps, &setup.recording(), &[format!("http://127.0.0.1:{port}")]).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn cluster_keeps_its_quotes_in_postgres() {
    let database = Database::start(Kind::Postgres).await;
    let setup = Installation::new();
    let (port, _reservation) = reserve_ports();
    let steps = setup.run(&format!("tickwire init --cluster --postgres --port {port}")).await;
    fs::write(setup.path("secrets/store.url"), database.url() + "\n").unwrap();

    let urls = [0, 10, 20].map(|offset| format!("http://127.0.0.1:{}", port + offset));
    follow_steps(&setup, &steps, &setup.recording(), &urls).await;
    assert_eq!(setup.run("find data -name state.redb").await, "");
}

#[tokio::test]
async fn postgres_needs_its_url_in_a_private_file() {
    let check = "tickwire config check -c tickwire.toml --set cluster.advertise=127.0.0.2 2>&1";
    for flags in ["", "--cluster", "--compose", "--hosts 127.0.0.2,127.0.0.3 --systemd"] {
        let setup = Installation::new();
        let steps = setup.run(&format!("umask 0; tickwire init --postgres {flags}")).await;
        assert!(steps.contains("secrets/store.url"), "{steps}");
        assert_eq!(fs::metadata(setup.path("secrets/store.url")).unwrap().mode() & 0o777, 0o600);
        assert_eq!(setup.run("grep -rF store.path . || true").await, "");

        let refused = setup.output(check).await;
        let report = String::from_utf8_lossy(&refused.stdout);
        assert!(!refused.status.success() && report.contains("put the URL there"), "{report}");

        fs::write(setup.path("secrets/store.url"), "postgres://tickwire:password@127.0.0.1/tickwire\n").unwrap();
        setup.run(check).await;
    }
}

#[tokio::test]
#[ignore = "needs openssl"]
async fn cluster_runs_with_the_certificates_of_the_manual() {
    let setup = Installation::new();
    let (port, _reservation) = reserve_ports();
    let steps = setup.run(&format!("tickwire init --cluster --tls --port {port}")).await;
    setup.create_certificates().await;
    let urls = [0, 10, 20].map(|offset| format!("https://127.0.0.1:{}", port + offset));
    follow_steps(&setup, &steps, &setup.recording(), &urls).await;
}

#[tokio::test]
#[ignore = "needs openssl"]
async fn configuration_is_enough_to_read_a_locked_cluster_with_tls() {
    let setup = Installation::new();
    let (port, _reservation) = reserve_ports();
    let steps = setup.run(&format!("tickwire init --cluster --tls --port {port}")).await;
    setup.create_certificates().await;
    let jobs = setup.until_price(&steps, &setup.recording()).await;

    let token = "--token $(tickwire token --sub ann --allow 'ticker:*' -c tickwire.toml)";
    for further in [String::new(), format!("--url https://localhost:{} {token}", port + 10)] {
        for line in ["symbols", "bars EURUSD"] {
            let script = format!("unset TICKWIRE_CA; tickwire {line} -c tickwire.toml {further}");
            let has_symbol = async || String::from_utf8_lossy(&setup.output(&script).await.stdout).contains("EURUSD");
            eventually(&script, async || has_symbol().await.then_some(())).await;
        }
    }
    jobs.stop().await;
}

#[tokio::test]
#[ignore = "needs openssl"]
async fn mistakes_with_tls_get_a_hint() {
    let setup = Installation::new();
    let (port, _reservation) = reserve_ports();
    let steps = setup.run(&format!("tickwire init --cluster --tls --port {port}")).await;
    setup.create_certificates().await;
    let _jobs = setup.until_price(&steps, &setup.recording()).await;
    fs::write(setup.path("ACME.csv"), "Date,Open,High,Low,Close\n2024-01-02,1,1,1,1\n").unwrap();
    for (line, hint) in [
        (
            format!(
                "tickwire import ACME.csv --interval 1d --key-file secrets/admin.key --url http://127.0.0.1:{port}"
            ),
            "write https://",
        ),
        (format!("tickwire watch A --ca secrets/mesh.crt --url https://localhost:{port}"), "with --ca FILE"),
        (
            format!(
                "tickwire publish A --bid 1 --key-file secrets/admin.key --ca secrets/mesh.crt --url https://localhost:{port}"
            ),
            "with --ca FILE",
        ),
    ] {
        let output = setup.output(&line).await;
        assert!(String::from_utf8_lossy(&output.stderr).contains(hint), "{output:?}");
    }
}

#[tokio::test]
async fn secrets_are_unique_private_and_never_shown() {
    let mut seen = BTreeSet::new();
    for flags in ["--cluster", "--compose", "--hosts a.example,b.example --systemd"] {
        let setup = Installation::new();
        let shown = setup
            .run(&format!("umask 0; tickwire init {flags} 2>&1; find . -maxdepth 1 -type f -exec cat {{}} +"))
            .await;
        let mode = |name: &str| fs::metadata(setup.path(name)).unwrap().mode() & 0o777;
        for name in ["token.secret", "cluster.secret", "publisher.key", "admin.key"] {
            let name = format!("secrets/{name}");
            let secret = setup.read(&name);
            assert_eq!((mode(&name), secret.len()), (0o600, 64), "{name}");
            assert!(!shown.contains(&secret) && seen.insert(secret), "{name}");
        }
        for name in ["secrets", "data"] {
            assert_eq!((mode(name), setup.read(&format!("{name}/.gitignore")).as_str()), (0o700, "*\n"));
        }
    }
}

#[tokio::test]
async fn nothing_is_written_if_any_name_is_taken() {
    for name in ["tickwire.toml", "secrets", "data", "compose.yaml"] {
        for create in ["echo mine >", "mkdir", "ln -s nowhere"] {
            let setup = Installation::new();
            let before = setup.run(&format!("{create} {name}; ls -lAR")).await;
            let output = setup.output("tickwire init --compose").await;
            assert_eq!(output.status.code(), Some(1));
            assert!(String::from_utf8_lossy(&output.stderr).contains(&format!("already contains {name}")));
            assert_eq!(setup.run("ls -lAR").await, before);
        }
    }
}

#[tokio::test]
async fn failure_leaves_the_directory_empty() {
    let setup = Installation::new();
    for (script, message) in [
        ("trap '' XFSZ; ulimit -f 0; tickwire init", "create tickwire.toml"),
        ("tickwire init --cluster --systemd", "--hosts"),
        ("tickwire init --hosts a,b,A", "twice"),
        ("tickwire init --hosts a:4100", "without a port"),
    ] {
        let output = setup.output(script).await;
        assert!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains(message), "{output:?}");
        assert_eq!(setup.run("ls -A").await, "");
    }
}

#[tokio::test]
async fn configurations_for_hosts_and_containers_are_valid() {
    for (flags, expected) in [
        ("--systemd", r#"path = "/var/lib/tickwire""#),
        ("--hosts a.example", r#"http = "0.0.0.0:4000""#),
        ("--hosts 127.0.0.2,::1 --port 5000", r#"seeds = ["127.0.0.2:5100", "[::1]:5100"]"#),
        ("--compose --port 5000", r#"seeds = ["node1:4100", "node2:4100", "node3:4100"]"#),
    ] {
        let setup = Installation::new();
        setup.run(&format!("set -o pipefail; tickwire init {flags} | bash -n")).await;
        let config = setup.read("tickwire.toml");
        assert!(!config.contains("edition") && config.contains(expected), "{config}");
        setup.run("tickwire config check -c tickwire.toml --set cluster.advertise=127.0.0.2").await;
    }
}

#[tokio::test]
async fn containers_run_as_the_owner_of_everything_that_they_mount() {
    let setup = Installation::new();
    setup.run("tickwire init --compose").await;
    let compose = setup.read("compose.yaml");
    let mounts: BTreeSet<_> =
        compose.lines().filter_map(|line| line.trim().strip_prefix("- ./")?.split(':').next()).collect();
    assert_eq!(mounts.len(), 5, "the configuration, the secrets and three data directories");
    for mount in mounts {
        let owner = fs::metadata(setup.path(mount)).unwrap();
        assert!(compose.contains(&format!("user: \"{}:{}\"", owner.uid(), owner.gid())), "{mount}");
    }
}

const UNUSED_FILE: &str = "./tickwire.toml is not used";

#[tokio::test]
async fn config_check_names_its_sources_and_other_commands_warn_about_an_unused_file() {
    let setup = Installation::new();
    let report = setup.run("tickwire config check 2>&1").await;
    assert!(report.starts_with("configuration: the built-in defaults (no file)"), "{report}");

    setup.run("tickwire init").await;
    for (command, sources) in [
        ("tickwire config check -c tickwire.toml --set node.id=a", "tickwire.toml and environment variables and --set"),
        ("TICKWIRE_CONFIG=tickwire.toml tickwire config check", "tickwire.toml and environment variables"),
        ("tickwire config check -c /dev/null", "/dev/null and environment variables"),
    ] {
        let report = setup.run(&format!("{command} 2>&1")).await;
        assert!(report.starts_with(&format!("configuration: {sources}\n")), "{command}: {report}");
    }

    for command in ["config print", "store status --offline", "token --sub ann"] {
        let report = setup.run(&format!("tickwire {command} 2>&1 || true")).await;
        assert!(report.contains(UNUSED_FILE), "{command}: {report}");
    }
}

#[tokio::test]
async fn empty_path_of_the_configuration_names_its_variable() {
    let output = Installation::new().output("TICKWIRE_CONFIG= tickwire config check").await;
    assert_eq!(output.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&output.stderr).contains("unset TICKWIRE_CONFIG"), "{output:?}");
}

#[tokio::test]
async fn node_does_not_start_without_the_file_of_init_beside_it() {
    let setup = Installation::new();
    setup.run("tickwire init").await;

    for command in ["serve --set=listen.{http,grpc,admin}=127.0.0.1:0", "config check"] {
        let output = setup.output(&format!("tickwire {command}")).await;
        assert_eq!(output.status.code(), Some(2), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains("add `-c tickwire.toml`"), "{output:?}");
    }
}
