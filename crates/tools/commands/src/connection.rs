//! The options of every command that talks to a node: its address, the credentials, TLS, and the configuration.
//!
//! A command flattens [`PublicPort`], [`AdminPort`] or [`BothPorts`], and resolves it into a [`Remote`].

mod configured;
mod credentials;

use std::{io::Write, path::PathBuf, time::Duration};

use bytes::Bytes;
use clap::{
    ArgMatches,
    builder::{OsStringValueParser, TypedValueParser as _},
    parser::ValueSource,
};
use reqwest::{Method, header::AUTHORIZATION};
use serde_json::Value;
use tickwire_client::Options;
pub use tickwire_config::Scope;

pub use self::credentials::{Login, development_key};
use self::{
    configured::ConfiguredNode,
    credentials::{CredentialArgs, Credentials},
};
use crate::{
    config::ConfigArgs,
    failure::{Failure, Outcome},
    output,
    remote::{self, CaArg, DEFAULT_ADMIN, DEFAULT_URL, Url},
};

/// The heading of these options in the help.
pub const HEADING: &str = "Connection";

const CONFIG_HELP: &str = "The configuration file of the node, which has its address and API keys";

/// A port of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Port {
    /// `listen.http`.
    Public,
    /// `listen.grpc`.
    Grpc,
    /// `listen.admin`.
    Admin,
}

impl Port {
    /// The id of the option that has its address.
    fn option(self) -> &'static str {
        match self {
            Self::Public => "url",
            Self::Grpc => "grpc",
            Self::Admin => "admin",
        }
    }

    pub(crate) fn default_number(self) -> u16 {
        match self {
            Self::Public => 4000,
            Self::Grpc => 4001,
            Self::Admin => 4040,
        }
    }

    fn default_url(self) -> Url {
        let text = match self {
            Self::Public => DEFAULT_URL,
            Self::Grpc => "grpc://127.0.0.1:4001",
            Self::Admin => DEFAULT_ADMIN,
        };
        Url::parse(text).expect("the defaults are valid URLs")
    }
}

/// The ids of the options that are on the command line, and not taken from a variable.
///
/// Reading an option removes it from the matches, so this must be read first.
#[derive(Debug, Clone, Default)]
struct GivenFlags(Vec<clap::Id>);

impl GivenFlags {
    fn has(&self, id: &str) -> bool {
        self.0.iter().any(|given| given == id)
    }

    fn has_config(&self) -> bool {
        self.has("config") || self.has("sets")
    }
}

impl clap::FromArgMatches for GivenFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let is_flag = |id: &&clap::Id| matches.value_source(id.as_str()) == Some(ValueSource::CommandLine);
        Ok(Self(matches.ids().filter(is_flag).cloned().collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl clap::Args for GivenFlags {
    fn augment_args(command: clap::Command) -> clap::Command {
        command
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        command
    }
}

/// All options besides the address, which must be declared after them.
#[derive(Debug, Clone, Default, clap::Args)]
#[command(mut_arg("config", |arg| arg.help(CONFIG_HELP).help_heading(HEADING)))]
#[command(mut_arg("config", |arg| arg.value_parser(OsStringValueParser::new().map(PathBuf::from))))]
#[command(mut_arg("sets", |arg| arg.help_heading(HEADING)))]
#[command(mut_arg("tls_cert", |arg| arg.help_heading(HEADING)), mut_arg("tls_key", |arg| arg.help_heading(HEADING)))]
pub struct ConnectionArgs {
    #[command(flatten)]
    flags: GivenFlags,
    #[command(flatten)]
    credentials: CredentialArgs,
    #[command(flatten)]
    ca: CaArg,
    #[command(flatten)]
    config: ConfigArgs,
}

impl ConnectionArgs {
    /// The options `-c` and `--set`.
    pub fn config(&self) -> &ConfigArgs {
        &self.config
    }

    /// For commands in which `-c` and `--set` also have another purpose, such as naming a store. Like
    /// `TICKWIRE_CONFIG`,
    /// they then apply only if nothing else names an address.
    pub fn treat_config_as_default(&mut self) {
        self.flags.0.retain(|id| id != "config" && id != "sets");
    }

    /// Whether the command line has `--ca` or a client certificate.
    pub fn has_tls_flag(&self) -> bool {
        self.flags.has("ca") || self.flags.has("tls_cert")
    }

    /// The node whose `port` is at `given`, if an option says so. Without a `scope`, the command only reads.
    fn resolve(
        &self,
        port: Port,
        given: Option<&Url>,
        scope: Option<Scope>,
        has_other_address: bool,
    ) -> Result<Remote, Failure> {
        let mut remote = Remote {
            url: port.default_url(),
            ca: self.ca.clone(),
            scope,
            flags: self.flags.clone(),
            credentials: self.credentials.read(&self.flags)?,
            configured: self.configured(given.is_some() || has_other_address)?,
        };
        remote.url = remote.address(port, given)?;

        // Any other address may be a load balancer with a certificate of its own.
        if remote.is_configured_address(port) || remote.url.is_loopback() {
            remote.ca.trust_by_default(remote.configured.as_ref().and_then(ConfiguredNode::certificate));
        }
        Ok(remote)
    }

    /// `TICKWIRE_CONFIG` is often set for a node on this machine, whose keys must not go to any other address.
    fn configured(&self, has_address: bool) -> Result<Option<ConfiguredNode>, Failure> {
        if self.flags.has_config() || (self.config.has_sets() && !has_address) {
            return Ok(Some(ConfiguredNode::of(self.config.clone().load()?)));
        }
        if has_address {
            return Ok(None);
        }
        let Some(file) = self.config.file() else { return Ok(None) };

        let loaded = self.config.clone().load().ok();
        if loaded.is_none() {
            let file = file.display();
            output::print_warning(format_args!(
                "the address and keys in {file} are not used; `tickwire config check -c {file}` shows why"
            ));
        }
        Ok(loaded.map(ConfiguredNode::of))
    }
}

/// The public port of any node.
#[derive(Debug, clap::Args)]
pub struct PublicPort {
    /// The options besides the address.
    #[command(flatten)]
    pub connection: ConnectionArgs,
    /// The address of a node: HOST:PORT, or a URL such as https://HOST. By default, that of --config or 127.0.0.1:4000
    #[arg(long, env = "TICKWIRE_URL", value_parser = Url::parse_http, help_heading = HEADING, display_order = 0)]
    url: Option<Url>,
}

impl PublicPort {
    /// The node, with credentials for this scope.
    pub fn resolve(&self, scope: Scope) -> Result<Remote, Failure> {
        self.connection.resolve(Port::Public, self.url.as_ref(), Some(scope), false)
    }

    /// The node, for a command that needs no scope.
    pub fn resolve_for_reading(&self) -> Result<Remote, Failure> {
        self.connection.resolve(Port::Public, self.url.as_ref(), None, false)
    }
}

/// The address of an admin port.
#[derive(Debug, clap::Args)]
struct AdminAddress {
    /// The address of the admin port of a node. By default, that of --config or 127.0.0.1:4040
    #[arg(long, env = "TICKWIRE_ADMIN_URL", value_name = "URL", value_parser = Url::parse_admin)]
    #[arg(help_heading = HEADING, display_order = 0, action = clap::ArgAction::Set)]
    admin: Vec<Url>,
}

/// The admin port of a node.
#[derive(Debug, clap::Args)]
#[command(mut_arg("admin", |arg| arg.visible_alias("url")))]
pub struct AdminPort {
    /// The options besides the address.
    #[command(flatten)]
    pub connection: ConnectionArgs,
    #[command(flatten)]
    address: AdminAddress,
}

impl AdminPort {
    /// The node at the first address, with credentials for the scope `admin`.
    pub fn resolve(&self) -> Result<Remote, Failure> {
        self.connection.resolve(Port::Admin, self.address.admin.first(), Some(Scope::Admin), false)
    }

    /// The addresses after the first, if the command lets the user repeat the flag.
    pub fn further_addresses(&self) -> &[Url] {
        self.address.admin.get(1..).unwrap_or_default()
    }
}

/// The public port and the admin port of a node.
#[derive(Debug, clap::Args)]
pub struct BothPorts {
    #[command(flatten)]
    public: PublicPort,
    #[command(flatten)]
    address: AdminAddress,
}

impl BothPorts {
    /// The options besides the addresses.
    pub fn connection(&self) -> &ConnectionArgs {
        &self.public.connection
    }

    /// The public port. `has_other_address` tells whether an option of the command itself names where a key goes.
    pub fn resolve(&self, scope: Scope, has_other_address: bool) -> Result<Remote, Failure> {
        let has_other_address = has_other_address || self.given_admin().is_some();
        self.connection().resolve(Port::Public, self.public.url.as_ref(), Some(scope), has_other_address)
    }

    /// The address of the admin port, if a flag or variable has one.
    pub fn given_admin(&self) -> Option<&Url> {
        self.address.admin.first()
    }
}

/// A port of a node, and all that a command needs to use it.
#[derive(Debug, Clone)]
pub struct Remote {
    /// The address of the port.
    pub url: Url,
    /// The certificates for TLS.
    pub ca: CaArg,
    /// The scope that the command needs. `None` if it only reads.
    scope: Option<Scope>,
    flags: GivenFlags,
    credentials: Credentials,
    configured: Option<ConfiguredNode>,
}

impl Remote {
    /// The address of a port: that of its flag, of `-c`, of its variable, of `TICKWIRE_CONFIG`, or else the default.
    pub fn address(&self, port: Port, given: Option<&Url>) -> Result<Url, Failure> {
        let configured = self.configured.as_ref().and_then(|node| node.address(port));
        let yields_to_config = self.flags.has_config() && !self.flags.has(port.option());

        match (given, configured) {
            (_, Some(configured)) if yields_to_config => Ok(configured),
            (Some(given), _) => Ok(given.clone()),
            (None, Some(configured)) => Ok(configured),
            (None, None) if yields_to_config => Err(Failure::usage(format!(
                "the configuration lets the system choose the port, so it has no address; add --{}",
                port.option()
            ))),
            (None, None) => Ok(port.default_url()),
        }
    }

    /// Whether the configuration has this address for `port`.
    pub fn is_configured_address(&self, port: Port) -> bool {
        let configured = self.configured.as_ref().and_then(|node| node.address(port));
        configured.is_some_and(|configured| configured.origin() == self.url.origin())
    }

    /// The same credentials at another port or node.
    pub fn at(&self, url: Url, scope: Scope) -> Self {
        Self { url, scope: Some(scope), ..self.clone() }
    }

    /// The client token of the options.
    pub fn token(&self) -> Option<String> {
        self.credentials.token()
    }

    /// The API key: that of the options, one of the configuration, or the development key.
    ///
    /// A command that only reads does not use the development key, so that it shows what an anonymous client sees.
    pub fn key(&self) -> Result<Option<String>, Failure> {
        match self.credentials.key().or_else(|| self.configured.as_ref()?.key(self.scope)) {
            None if self.scope.is_some() => development_key(&self.url),
            key => Ok(key),
        }
    }

    /// The credential of a command that sends only one.
    pub fn login(&self) -> Result<Login, Failure> {
        match self.credentials.preferred_token(self.scope) {
            Some(token) => Ok(Login::Token(token)),
            None => Ok(self.key()?.map_or(Login::Anonymous, Login::Key)),
        }
    }

    /// The text of that credential, for the header `Authorization`.
    pub fn bearer(&self) -> Result<Option<String>, Failure> {
        Ok(match self.login()? {
            Login::Token(text) | Login::Key(text) => Some(text),
            Login::Anonymous => None,
        })
    }

    /// Whether the command line names an API key.
    pub fn has_key_flag(&self) -> bool {
        self.credentials.has_key_flag()
    }

    /// The options of a socket at this address.
    pub async fn socket(&self, login: &Login) -> Result<Options, Failure> {
        let mut options = remote::parse_socket_url(&self.url.socket(&self.ca).await).map_err(Failure::usage)?;
        options.tls = self.ca.tls()?;
        match login {
            Login::Anonymous => {}
            Login::Token(token) => options.token = Some(token.clone()),
            // As a token, the key would be part of the URL, which proxies log.
            Login::Key(key) => {
                options.headers.insert(AUTHORIZATION, format!("Bearer {key}").parse().map_err(Failure::usage)?);
            }
        }
        Ok(options)
    }

    /// Sends a request without a body, and returns the JSON of the response.
    pub async fn request(&self, method: Method, path: &str) -> Result<Value, Failure> {
        remote::request_json(method, &self.url, path, self.bearer()?.as_deref(), &self.ca).await
    }

    /// Sends a body, and returns the JSON of the response. The node may take `extra` in addition to the usual time.
    pub async fn post(&self, path: &str, body: Bytes, extra: Duration) -> Result<Value, Failure> {
        remote::post_json(&self.url, path, self.bearer()?.as_deref(), &self.ca, body, extra).await
    }

    /// Writes the body of a response.
    pub async fn download(&self, path: &str, out: &mut impl Write) -> Outcome {
        remote::download(&self.url, path, self.bearer()?.as_deref(), &self.ca, out).await
    }
}
