//! Reads the URL of a PostgreSQL server, with the options of libpq that the driver does not know.

use std::{path::Path, time::Duration};

use tickwire_trust::{ClientIdentity, ClientTls, is_this_machine};
use tokio_postgres::{
    Config,
    config::{Host, SslMode, TargetSessionAttrs},
};

use super::options::Options;
use crate::{SecretUrl, StoreError};

/// Where the packages of Debian and Red Hat and the official image have the socket of the server.
const SOCKET_FOLDER: &str = "/var/run/postgresql";

/// The server, and how to check its certificate.
#[derive(Debug, Clone)]
pub(super) struct Address {
    pub(super) config: Config,
    pub(super) check: CertificateCheck,
    /// Whether the check applies only because the URL names a remote host, and neither it nor `tls` chooses a mode.
    pub(super) is_check_implied: bool,
    pub(super) tls: ClientTls,
    /// The server, for messages.
    pub(super) place: String,
    /// The server and the database, without user and password.
    pub(super) name: String,
}

/// How the certificate of the server is checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CertificateCheck {
    /// Nothing. The connection is encrypted, but somebody in between can read it.
    Nothing,
    /// A trusted authority signed it.
    Authority,
    /// A trusted authority signed it for the name of the host.
    AuthorityAndName,
}

impl Address {
    pub(super) fn parse(url: &SecretUrl) -> Result<Self, StoreError> {
        let (server, query) = url.expose().split_once('?').unwrap_or((url.expose(), ""));
        let has_scheme = ["postgres://", "postgresql://"].iter().any(|scheme| server.starts_with(scheme));
        // The driver would take the end of a password that contains @ for a part of the host.
        if !has_scheme || server.matches('@').count() > 1 {
            return Err(malformed());
        }
        let options = Options::parse(query)?;
        let mut config: Config =
            format!("{server}?{}", options.of_driver.join("&")).parse().map_err(|_| malformed())?;
        set_default_hosts(&mut config);
        set_defaults(&mut config);
        // Any of several hosts can be a standby, which refuses every commit.
        if config.get_hosts().len() > 1 && !options.has_target_session_attrs {
            config.target_session_attrs(TargetSessionAttrs::ReadWrite);
        }
        let tls = tls_files(&options, url.tls())?;
        let sslrootcert = options.sslrootcert.as_deref().or(tls.ca.as_deref());
        let chosen = sslmode(&options, url.tls())?;
        // With libpq's default, `prefer`, anybody on the way could read the password and change the data.
        let is_check_implied = chosen.is_none() && !stays_on_this_machine(&config);
        let (mode, check) = security(if is_check_implied { Some("verify-full") } else { chosen }, sslrootcert)?;

        // PostgreSQL has no TLS on Unix sockets, so libpq ignores the mode there.
        let is_local = config.get_hosts().iter().all(|host| matches!(host, Host::Unix(_)));
        config.ssl_mode(if is_local && config.get_hostaddrs().is_empty() { SslMode::Disable } else { mode });
        let hosts = hosts(&config);
        // As in libpq, the user is the default.
        let database = config.get_dbname().or(config.get_user()).unwrap_or_default();
        Ok(Self {
            check,
            is_check_implied,
            tls,
            place: format!("PostgreSQL at {hosts}"),
            name: format!("{hosts}/{database}"),
            config,
        })
    }
}

/// The parts of the URL are not repeated in errors, because a password that is not encoded can end up in any of them.
fn malformed() -> StoreError {
    let expected = "expected postgres://USER:PASSWORD@HOST:PORT/DATABASE?sslmode=verify-full&sslrootcert=FILE, or other options \
                    of libpq with their values. Encode special characters of the password, such as %40 for @";
    StoreError::Config(format!("the URL of PostgreSQL cannot be read: {expected}"))
}

/// Whether every server is reached over loopback or a Unix socket. With `hostaddr`, the hosts are only names.
fn stays_on_this_machine(config: &Config) -> bool {
    match config.get_hostaddrs() {
        [] => config.get_hosts().iter().all(|host| match host {
            Host::Tcp(name) => is_this_machine(name),
            Host::Unix(_) => true,
        }),
        addresses => addresses.iter().all(|address| is_this_machine(&address.to_string())),
    }
}

/// Whether `sslrootcert` names the authorities of the system instead of a file.
fn is_system(sslrootcert: &Path) -> bool {
    sslrootcert == Path::new("system")
}

/// Whether to encrypt the connection, and how to check the certificate.
fn security(sslmode: Option<&str>, sslrootcert: Option<&Path>) -> Result<(SslMode, CertificateCheck), StoreError> {
    match sslmode {
        Some("disable") => Ok((SslMode::Disable, CertificateCheck::Nothing)),
        // Anybody can get a certificate from a public authority, so only its name proves something.
        None | Some("require" | "verify-ca") if sslrootcert.is_some_and(is_system) => {
            Ok((SslMode::Require, CertificateCheck::AuthorityAndName))
        }
        Some("verify-ca") if sslrootcert.is_none() => Ok((SslMode::Require, CertificateCheck::AuthorityAndName)),
        None | Some("allow" | "prefer") => Ok((SslMode::Prefer, CertificateCheck::Nothing)),
        // As in libpq, a file with authorities says that they are to be checked.
        Some("require") if sslrootcert.is_none() => Ok((SslMode::Require, CertificateCheck::Nothing)),
        Some("require" | "verify-ca") => Ok((SslMode::Require, CertificateCheck::Authority)),
        Some("verify-full") => Ok((SslMode::Require, CertificateCheck::AuthorityAndName)),
        Some(_) => {
            let expected = "expected sslmode=disable, allow, prefer, require, verify-ca or verify-full";
            Err(StoreError::Config(format!("the URL of PostgreSQL has an unknown sslmode: {expected}")))
        }
    }
}

/// Whoever sets `tls` expects encryption and a check, so libpq's lenient default does not apply.
fn sslmode<'a>(options: &Options<'a>, settings: &ClientTls) -> Result<Option<&'a str>, StoreError> {
    match options.sslmode {
        None if settings.is_set() => Ok(Some("verify-full")),
        Some(mode @ ("disable" | "allow" | "prefer")) if settings.is_set() => Err(StoreError::Config(format!(
            "the URL of PostgreSQL has sslmode={mode}, which does not require TLS; remove it, or the settings of tls"
        ))),
        mode => Ok(mode),
    }
}

/// The files that the options of the URL or the settings name.
fn tls_files(options: &Options<'_>, settings: &ClientTls) -> Result<ClientTls, StoreError> {
    let invalid = |problem: &str| Err(StoreError::Config(format!("the URL of PostgreSQL has {problem}")));
    if options.sslrootcert.is_some() && settings.ca.is_some() {
        return invalid("sslrootcert, and tls.ca is also set; remove one of the two");
    }

    let identity = match (options.sslcert.clone(), options.sslkey.clone(), &settings.identity) {
        (None, None, identity) => identity.clone(),
        (_, _, Some(_)) => return invalid("sslcert or sslkey, and tls.cert is also set; remove one of the two"),
        (Some(cert), Some(key), None) => Some(ClientIdentity { cert, key }),
        _ => return invalid("only one of sslcert and sslkey: set both"),
    };
    let ca = options.sslrootcert.clone().filter(|file| !is_system(file)).or_else(|| settings.ca.clone());
    Ok(ClientTls { ca, identity })
}

/// As in libpq, a URL without a host means the servers of `hostaddr`, or else the local socket.
fn set_default_hosts(config: &mut Config) {
    if !config.get_hosts().is_empty() {
        return;
    }
    let addresses: Vec<_> = config.get_hostaddrs().iter().map(ToString::to_string).collect();
    if addresses.is_empty() {
        config.host(SOCKET_FOLDER);
    }
    for address in addresses {
        config.host(address);
    }
}

/// Finds dead connections within a minute.
fn set_defaults(config: &mut Config) {
    if config.get_application_name().is_none() {
        config.application_name("tickwire");
    }
    if config.get_connect_timeout().is_none() {
        config.connect_timeout(Duration::from_secs(10));
    }
    if config.get_tcp_user_timeout().is_none() {
        config.tcp_user_timeout(Duration::from_secs(30));
    }
    config.keepalives_idle(Duration::from_secs(30)).keepalives_interval(Duration::from_secs(10));
}

fn hosts(config: &Config) -> String {
    let ports = config.get_ports();
    let host = |(number, host): (usize, &Host)| {
        let port = ports.get(number).or(ports.first()).copied().unwrap_or(5432);
        match host {
            Host::Tcp(name) => format!("{name}:{port}"),
            Host::Unix(folder) => format!("{}/.s.PGSQL.{port}", folder.display()),
        }
    };
    let hosts: Vec<_> = config.get_hosts().iter().enumerate().map(host).collect();
    hosts.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(url: &str) -> Result<Address, StoreError> {
        Address::parse(&url.into())
    }

    #[test]
    fn sslmode_has_the_meaning_of_libpq() {
        let modes = [
            ("?sslmode=disable", SslMode::Disable, CertificateCheck::Nothing),
            ("?sslmode=prefer", SslMode::Prefer, CertificateCheck::Nothing),
            ("?sslmode=require", SslMode::Require, CertificateCheck::Nothing),
            ("?sslmode=require&sslrootcert=ca.pem", SslMode::Require, CertificateCheck::Authority),
            ("?sslmode=allow", SslMode::Prefer, CertificateCheck::Nothing),
            ("?ssl=true", SslMode::Require, CertificateCheck::Nothing),
            ("?sslrootcert=system", SslMode::Require, CertificateCheck::AuthorityAndName),
            ("?sslmode=require&sslrootcert=system", SslMode::Require, CertificateCheck::AuthorityAndName),
            ("?sslmode=verify-ca&sslrootcert=ca.pem", SslMode::Require, CertificateCheck::Authority),
            ("?sslmode=verify-ca", SslMode::Require, CertificateCheck::AuthorityAndName),
            ("?sslmode=verify-full&connect_timeout=3", SslMode::Require, CertificateCheck::AuthorityAndName),
        ];
        for (options, mode, check) in modes {
            let address = parse(&format!("postgres://anna:secret@db:6432/tickwire{options}")).unwrap();
            assert_eq!((address.config.get_ssl_mode(), address.check), (mode, check), "{options}");
            assert_eq!((&*address.place, &*address.name), ("PostgreSQL at db:6432", "db:6432/tickwire"));
        }
        let address = parse("postgresql://db/tickwire?sslrootcert=%2Fetc%2Fa%20b.pem").unwrap();
        assert_eq!(address.tls.ca, Some("/etc/a b.pem".into()));
    }

    #[test]
    fn server_on_another_machine_is_verified_by_default() {
        let verified = (SslMode::Require, CertificateCheck::AuthorityAndName);
        let preferred = (SslMode::Prefer, CertificateCheck::Nothing);
        let defaults = [
            ("db/x", verified),
            ("192.0.2.1/x", verified),
            ("db/x?sslrootcert=ca.pem", verified),
            ("localhost,db/x", verified),
            ("localhost/x?host=db", verified),
            ("localhost/x?hostaddr=192.0.2.1", verified),
            ("/x?host=/run/postgresql,db", verified),
            ("localhost/x", preferred),
            ("127.0.0.1,[::1]/x", preferred),
            ("db/x?hostaddr=127.0.0.1", preferred),
            ("/x", (SslMode::Disable, CertificateCheck::Nothing)),
        ];
        for (server, expected) in defaults {
            let address = parse(&format!("postgres://{server}")).unwrap();
            assert_eq!((address.config.get_ssl_mode(), address.check), expected, "{server}");
        }
    }

    #[test]
    fn settings_of_tls_demand_a_check_and_must_not_contradict_the_url() {
        let identity = Some(ClientIdentity { cert: "cert".into(), key: "key".into() });
        let tls = ClientTls { ca: Some("ca".into()), identity };
        let parse =
            |options| Address::parse(&SecretUrl::from(format!("postgres://db/x?{options}")).with_tls(tls.clone()));

        let address = parse("").unwrap();
        assert_eq!(address.config.get_ssl_mode(), SslMode::Require);
        assert_eq!((address.check, &address.tls), (CertificateCheck::AuthorityAndName, &tls));
        assert_eq!(parse("sslmode=require").unwrap().check, CertificateCheck::Authority);

        for options in ["sslmode=prefer", "sslmode=disable", "sslrootcert=system", "sslcert=a&sslkey=b"] {
            assert!(parse(options).unwrap_err().to_string().contains("; remove"), "{options}");
        }
    }

    #[test]
    fn addresses_of_providers_are_read() {
        let addresses = [
            ("postgresql://a:b@db/x?sslmode=require&channel_binding=require&options=endpoint%3Dep-1", "db:5432/x"),
            ("postgres://a.b:c@db:6543/x?sslmode=require&supa=base-pooler.x&pgbouncer=true", "db:6543/x"),
            ("postgres://a:b@db/x?schema=public&connection_limit=1&gssencmode=disable", "db:5432/x"),
            ("postgres://db/x?client_encoding=UTF-8&keepalives_count=3&user=anna@example.com", "db:5432/x"),
            ("postgres://a:b@/x?host=/cloudsql/shop:eu:db", "/cloudsql/shop:eu:db/.s.PGSQL.5432/x"),
            ("postgres:///x", "/var/run/postgresql/.s.PGSQL.5432/x"),
            ("postgres:///x?hostaddr=192.0.2.1", "192.0.2.1:5432/x"),
            ("postgres:///x?host=a,b&port=1,2&target_session_attrs=primary", "a:1,b:2/x"),
        ];
        for (url, name) in addresses {
            assert_eq!(parse(url).unwrap().name, name, "{url}");
        }
    }

    #[test]
    fn several_hosts_mean_the_one_that_accepts_writes() {
        let target = |url| parse(url).unwrap().config.get_target_session_attrs();
        assert_eq!(target("postgres://a,b/x"), TargetSessionAttrs::ReadWrite);
        assert_eq!(target("postgres://a,b/x?target_session_attrs=any"), TargetSessionAttrs::Any);
        assert_eq!(target("postgres://a/x"), TargetSessionAttrs::Any);
    }

    /// Ignoring one of these would change the place of the data, or weaken the security.
    #[test]
    fn unsupported_option_is_named_by_its_position() {
        for option in ["schema=shop", "gssencmode=require", "sslcrl=revoked.pem", "sslmode"] {
            let error = parse(&format!("postgres://db/x?sslmode=require&{option}")).unwrap_err();
            assert!(error.to_string().starts_with("option 2 of the URL of PostgreSQL is not supported"), "{error}");
        }
        assert!(parse("postgres://db/x?sslcert=a.pem").unwrap_err().to_string().contains("set both"));
    }

    #[test]
    fn errors_and_debug_output_have_no_password() {
        let urls = [
            "postgres://anna:se@cret@db/tickwire",
            "postgres://anna:cret@db/tickwire?sslrootcert=%ff",
            "postgres://anna:cret@db:port/tickwire",
            "postgres://anna:cret@db/tickwire?sslmode=cret",
            "postgres://anna:cret@db/tickwire?cret=1",
            "anna:cret@db",
            "host=db password=cret",
        ];
        for url in urls {
            let error = parse(url).unwrap_err();
            assert!(!format!("{error} {error:?}").contains("cret"), "{error}");
        }
        let address = parse("postgres://anna:cret@db/tickwire").unwrap();
        assert!(!format!("{address:?}").contains("cret"));
    }
}
