//! `tickwire observe`

mod columns;
mod model;
mod ports;
mod redact;
mod screen;
mod summary;

use std::{
    io::{self, IsTerminal as _, Write},
    time::Duration,
};

use reqwest::Method;
use serde_json::Value;
use tokio::sync::mpsc::Sender;

use self::{
    columns::{View, columns},
    model::Model,
    ports::AdminPorts,
    redact::Redact,
    screen::Screen,
};
use crate::{
    connection::AdminPort,
    failure::{Failure, Outcome},
    output::{self, table},
};

/// How long the screen waits for a node before it asks another one. A node waits 1.4 s for the others.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

const ADMIN_HELP: &str = "The address of the admin port of a node. By default, that of --config or 127.0.0.1:4040. \
    If that node stops, the screen switches to another one. Repeat the flag if the nodes are behind tunnels or proxies";

/// Show a live view of a cluster: its nodes, slow clients, busy topics, threads and queues
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tickwire observe                                  full screen; ? lists the keys, q quits
  tickwire observe sockets --sort blocked_s
  tickwire observe topics --once                    print the table and exit
  tickwire observe sockets --once --json | jq '.rows[0]'
  tickwire observe --admin http://10.0.0.5:4040 --redact")]
#[command(mut_arg("admin", |arg| arg.action(clap::ArgAction::Append).help(ADMIN_HELP)))]
pub(crate) struct Args {
    /// What to show first
    #[arg(value_enum, default_value_t = View::Nodes)]
    view: View,
    #[command(flatten)]
    admin: AdminPort,
    /// Print the table once, instead of filling the screen
    #[arg(long)]
    once: bool,
    /// Print the response of the node as JSON. Implies --once
    #[arg(long)]
    json: bool,
    /// The column to sort by, as in the JSON; the largest number comes first
    #[arg(long, value_name = "COLUMN")]
    sort: Option<String>,
    /// Show the smallest number first
    #[arg(long)]
    reverse: bool,
    /// Show only rows with this text. For sockets, users and topics, only names and addresses are searched
    #[arg(long, value_name = "TEXT", default_value = "")]
    filter: String,
    /// Ask only the node with this name
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// The maximum number of rows
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..=1_000))]
    limit: u64,
    /// Replace the names and addresses of users, for screenshots and reports
    #[arg(long)]
    redact: bool,
}

/// Which rows to ask for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Question {
    view: View,
    sort: Option<String>,
    reverse: bool,
    filter: String,
    node: Option<String>,
    limit: u64,
}

impl Question {
    /// All nodes of the cluster.
    fn nodes() -> Self {
        Self { view: View::Nodes, sort: None, reverse: false, filter: String::new(), node: None, limit: 1_000 }
    }

    fn path(&self) -> Result<String, Failure> {
        let Self { view, sort, reverse, filter, node, limit } = self;
        let mut params = vec![("limit", limit.to_string()), ("reverse", reverse.to_string())];
        params.extend(sort.iter().map(|sort| ("sort", sort.clone())));
        params.extend(node.iter().map(|node| ("node", node.clone())));
        if !filter.is_empty() {
            params.push(("filter", filter.clone()));
        }
        let url = reqwest::Url::parse_with_params(&format!("http://node/observe/{}", view.name()), params);
        let url = url.map_err(anyhow::Error::from)?;
        Ok(format!("{}?{}", url.path(), url.query().unwrap_or_default()))
    }
}

/// Asks a node.
#[derive(Debug)]
pub(super) struct Source {
    admin: AdminPorts,
    redact: Option<Redact>,
}

impl Source {
    async fn ask(&self, question: &Question) -> Result<Value, Failure> {
        let mut answer = self.admin.request(Method::GET, &question.path()?).await?;
        if let Some(redact) = &self.redact {
            redact.rows(&mut answer["rows"]);
        }
        Ok(answer)
    }

    /// Asks the ports that the user has named, until one can be reached.
    async fn ask_first(&self, question: &Question) -> Result<Value, Failure> {
        for _ in 1..self.admin.named() {
            match self.ask(question).await {
                Err(Failure::Unreachable(_)) => self.admin.change(),
                answer => return answer,
            }
        }
        self.ask(question).await
    }

    /// Asks for all nodes. Every working node can answer this, so after a failure the next questions go to another one.
    async fn ask_nodes(&self) -> Result<Value, Failure> {
        let answer = tokio::time::timeout(ANSWER_TIMEOUT, self.ask(&Question::nodes())).await;
        let answer =
            answer.unwrap_or_else(|_| Err(Failure::failed(format!("{} does not answer", self.admin.current()))));
        match &answer {
            Ok(answer) => self.admin.learn(&answer["rows"]),
            Err(_) => self.admin.change(),
        }
        answer
    }

    /// Passes on the messages of topics for a minute.
    async fn follow(&self, topics: &[String], messages: Sender<Value>) -> Result<(), Failure> {
        let original =
            |topic: &String| self.redact.as_ref().map_or_else(|| topic.clone(), |redact| redact.original(topic));
        let params = topics.iter().map(|topic| ("topic", original(topic)));
        let url =
            reqwest::Url::parse_with_params("http://node/observe/messages", params).map_err(anyhow::Error::from)?;
        let path = format!("{}?{}", url.path(), url.query().unwrap_or_default());
        let redact = self.redact.as_ref();
        let pass = |line: &[u8]| {
            let Ok(mut message) = serde_json::from_slice::<Value>(line) else { return };
            redact.iter().for_each(|redact| redact.message(&mut message));
            // The screen may be closing, and shows only the newest messages.
            let _ = messages.try_send(message);
        };
        self.admin.download(&path, &mut Lines { pass, rest: Vec::new() }).await
    }

    async fn disconnect(&self, node: &str, socket: &str) -> Result<Value, Failure> {
        let mut url = reqwest::Url::parse("http://node/observe/sockets").map_err(anyhow::Error::from)?;
        if let Ok(mut path) = url.path_segments_mut() {
            path.push(node).push(socket);
        }
        self.admin.request(Method::DELETE, url.path()).await
    }
}

/// Splits what is written into lines.
struct Lines<F> {
    pass: F,
    /// The beginning of a line.
    rest: Vec<u8>,
}

impl<F: FnMut(&[u8])> Write for Lines<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.rest.extend_from_slice(bytes);
        while let Some(end) = self.rest.iter().position(|byte| *byte == b'\n') {
            let line: Vec<u8> = self.rest.drain(..=end).collect();
            (self.pass)(&line[..end]);
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(crate) async fn run(args: Args) -> Outcome {
    let Args { view, admin, once, json, sort, reverse, filter, node, limit, redact } = args;
    let source = Source { admin: AdminPorts::new(&admin)?, redact: redact.then(Redact::default) };
    let question = Question { view, sort, reverse, filter, node, limit };
    if !once && !json {
        if !std::io::stdout().is_terminal() || !std::io::stdin().is_terminal() {
            return Err(Failure::usage("observe fills a terminal, and this is none; use --once or --json"));
        }
        // A wrong address or column is reported before the screen is cleared.
        let first = source.ask_first(&question).await?;
        return Screen::open()?.show(Model::new(question, first), source).await;
    }
    let answer = source.ask_first(&question).await?;
    if json {
        return output::print_json(&answer);
    }
    let rows = answer["rows"].as_array().map(Vec::as_slice).unwrap_or_default();
    let columns = columns(&answer);
    let head = columns.iter().map(|column| column.title.clone()).collect();
    let cells = |row: &Value| columns.iter().map(|column| column.text(row)).collect();
    output::print(table(&std::iter::once(head).chain(rows.iter().map(cells)).collect::<Vec<_>>()))?;
    if rows.len() as u64 == limit {
        output::print_info(format_args!("there may be more than these {limit} rows: use --limit, --filter or --node"));
    }
    for missing in answer["missing"].as_array().into_iter().flatten() {
        output::print_warning(summary::missing(missing));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::{
        io::{BufRead as _, BufReader},
        net::{SocketAddr, TcpListener},
    };

    use clap::Parser as _;
    use serde_json::json;

    use super::*;

    /// A node that answers once with this row, and then ends.
    fn node(row: &Value) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let body = json!({"rows": [row]}).to_string();
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            drop(listener);
            BufReader::new(&stream).lines().map(Result::unwrap).take_while(|line| !line.is_empty()).for_each(drop);
            write!(stream, "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len()).unwrap();
        });
        address
    }

    #[tokio::test]
    async fn questions_go_to_another_node_when_the_first_one_has_ended() {
        tickwire_trust::install_crypto_provider();
        let second = node(&json!({"node": "n2"}));
        let first = node(&json!({"node": "n2", "admin": second}));
        let cli = crate::Cli::parse_from(["tickwire", "observe", "--key=k", &format!("--admin=http://{first}")]);
        let crate::Command::Observe(args) = cli.command else { unreachable!("the command is observe") };
        let source = Source { admin: AdminPorts::new(&args.admin).unwrap(), redact: None };
        source.ask_nodes().await.unwrap();
        source.ask_nodes().await.unwrap_err();
        assert_eq!(source.ask_nodes().await.unwrap()["rows"], json!([{"node": "n2"}]));
    }
}
