//! Decides which files a new installation needs, and fills in their templates. Pure.
//!
//! All nodes share one `tickwire.toml`, so their rules cannot drift apart. Whatever starts them supplies the few settings that differ.

pub(super) const DEFAULT_PORT: u16 = 4000;

/// The nodes of a cluster on one machine.
const LOCAL_NODES: [u16; 3] = [1, 2, 3];

/// Where the nodes run.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Placement {
    LocalNode,
    LocalCluster,
    Compose,
    /// One node per host. Never empty.
    Hosts(Vec<String>),
}

/// The installation that the user asked for.
#[derive(Debug)]
pub(super) struct Setup {
    pub(super) placement: Placement,
    /// Whether systemd starts the nodes.
    pub(super) has_unit: bool,
    pub(super) has_tls: bool,
    /// Whether the store is PostgreSQL instead of the embedded one.
    pub(super) has_postgres: bool,
    /// The HTTP port of the first node.
    pub(super) port: u16,
    /// The shell word that runs this program.
    pub(super) program: String,
}

/// A file or directory to create.
pub(super) struct Entry {
    pub(super) path: String,
    pub(super) content: Content,
}

pub(super) enum Content {
    Directory,
    Secret,
    /// A private file that the user fills in, which keeps a password out of the process list and the shell history.
    EmptySecret,
    Text(String),
    Script(String),
    /// The Compose file, which depends on who owns the secrets.
    Compose,
}

/// The ports of a node, spaced like the default ones.
pub(super) struct Ports {
    pub(super) http: u16,
    grpc: u16,
    pub(super) admin: u16,
    pub(super) mesh: u16,
}

impl Ports {
    fn from_http(http: u16) -> Self {
        Self { http, grpc: http + 1, admin: http + 40, mesh: http + 100 }
    }
}

impl Setup {
    /// Everything to create, each directory before its contents.
    pub(super) fn entries(&self) -> Vec<Entry> {
        let mut entries = Vec::new();
        let mut add = |path: &str, content| entries.push(Entry { path: path.to_owned(), content });
        add("tickwire.toml", Content::Text(self.config()));
        for directory in ["secrets", "data"] {
            add(directory, Content::Directory);
            add(&format!("{directory}/.gitignore"), Content::Text("*\n".to_owned()));
        }
        add("secrets/token.secret", Content::Secret);
        add("secrets/publisher.key", Content::Secret);
        add("secrets/admin.key", Content::Secret);
        if self.is_cluster() {
            add("secrets/cluster.secret", Content::Secret);
        }
        if self.has_postgres {
            add("secrets/store.url", Content::EmptySecret);
        }
        if self.placement == Placement::LocalCluster {
            add("start-nodes", Content::Script(self.start_script()));
        }
        if self.placement == Placement::Compose {
            // Docker would create missing directories as root, and the nodes could not write to them.
            for node in LOCAL_NODES {
                add(&format!("data/node{node}"), Content::Directory);
            }
            add("compose.yaml", Content::Compose);
        }
        if self.has_unit {
            add("tickwire.service", Content::Text(include_str!("tickwire.service").to_owned()));
        }
        entries
    }

    pub(super) fn is_cluster(&self) -> bool {
        self.seeds().len() > 1
    }

    /// The ports of the nth node on a machine, counted from 1.
    pub(super) fn ports(&self, node: u16) -> Ports {
        Ports::from_http(self.port + 10 * (node - 1))
    }

    /// The ports in the configuration. The image fixes those inside a container.
    fn configured_ports(&self) -> Ports {
        if self.placement == Placement::Compose { Ports::from_http(DEFAULT_PORT) } else { self.ports(1) }
    }

    fn seeds(&self) -> Vec<String> {
        let mesh = self.configured_ports().mesh;
        match &self.placement {
            Placement::LocalNode => Vec::new(),
            Placement::LocalCluster => LOCAL_NODES.map(|node| format!("127.0.0.1:{}", self.ports(node).mesh)).into(),
            Placement::Compose => LOCAL_NODES.map(|node| format!("node{node}:{mesh}")).into(),
            Placement::Hosts(hosts) => hosts.iter().map(|host| format!("{host}:{mesh}")).collect(),
        }
    }

    fn config(&self) -> String {
        let tls = if self.has_tls { "" } else { "# " };
        let mut text = format!(include_str!("node.toml.in"), listen = self.listen(), tls = tls);
        text += &self.store();
        if self.is_cluster() {
            let seeds = self.seeds();
            text += &format!(include_str!("cluster.toml.in"), seeds = seeds, expect = seeds.len(), tls = tls);
        }
        text
    }

    /// The section `[store]`.
    fn store(&self) -> String {
        if self.has_postgres {
            return include_str!("postgres.toml.in").to_owned();
        }

        let path = match self.placement {
            Placement::LocalCluster => "data/node1",
            Placement::LocalNode | Placement::Hosts(_) if !self.has_unit => "data/store",
            _ => "/var/lib/tickwire",
        };
        format!(include_str!("embedded.toml.in"), path = path)
    }

    /// The body of `[listen]`.
    fn listen(&self) -> String {
        const PUBLIC: &str = "Clients and publishers connect to http and grpc. Keep the other ports private.";
        let (ip, note) = match &self.placement {
            Placement::LocalNode => ("127.0.0.1", "To serve other machines, change http and grpc to 0.0.0.0."),
            Placement::LocalCluster if self.has_postgres => {
                ("127.0.0.1", "start-nodes overrides these addresses for the second and third node.")
            }
            Placement::LocalCluster => {
                ("127.0.0.1", "start-nodes overrides these addresses and store.path for the second and third node.")
            }
            Placement::Compose => return "# The image sets the addresses, and compose.yaml publishes them.".to_owned(),
            Placement::Hosts(hosts) if hosts.iter().any(|host| host.starts_with('[')) => ("[::]", PUBLIC),
            Placement::Hosts(_) => ("0.0.0.0", PUBLIC),
        };
        let Ports { http, grpc, admin, mesh } = self.configured_ports();
        let mesh = if self.is_cluster() { format!("\nmesh = \"{ip}:{mesh}\"") } else { String::new() };
        format!("# {note}\nhttp = \"{ip}:{http}\"\ngrpc = \"{ip}:{grpc}\"\nadmin = \"127.0.0.1:{admin}\"{mesh}")
    }

    fn start_script(&self) -> String {
        let overrides = |node| {
            let Ports { http, grpc, admin, mesh } = self.ports(node);
            let store = if self.has_postgres { String::new() } else { format!("--set store.path=data/node{node} ") };
            format!(
                "{store}\\\n  \
                 --set listen.http=127.0.0.1:{http} --set listen.grpc=127.0.0.1:{grpc} \\\n  \
                 --set listen.admin=127.0.0.1:{admin} --set listen.mesh=127.0.0.1:{mesh}"
            )
        };
        // Unlike a format string, this template is a valid script that the linter can check.
        let script =
            include_str!("start-nodes.in").replace("@SECOND@", &overrides(2)).replace("@THIRD@", &overrides(3));
        script.replace("@PROGRAM@", &self.program)
    }

    /// The Compose file, for containers that run as `user`, which is `UID:GID`.
    pub(super) fn compose(&self, user: &str) -> String {
        let service = |node| {
            let Ports { http, grpc, admin, .. } = self.ports(node);
            format!(include_str!("service.yaml.in"), node = node, http = http, grpc = grpc, admin = admin)
        };
        let common = format!(include_str!("compose.yaml.in"), version = env!("CARGO_PKG_VERSION"), user = user);
        common + &LOCAL_NODES.map(service).concat()
    }
}
