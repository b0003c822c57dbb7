//! Tries the hosts of a URL one by one.
//!
//! The driver can do that too, but its timeout covers only the TCP connection, which a frozen server still accepts.

use std::{
    hash::{BuildHasher, RandomState},
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use tokio::time::timeout;
use tokio_postgres::{
    Config, Error,
    config::{Host, LoadBalanceHosts, SslMode, TargetSessionAttrs},
};

/// Why the last of the hosts gave no connection.
#[derive(Debug)]
pub(super) enum ConnectError {
    Driver(Error),
    Timeout(Duration),
}

/// Remembers where the primary was, or where a cancelled search must continue.
#[derive(Debug, Default)]
pub(super) struct HostSearch {
    next: AtomicUsize,
}

impl HostSearch {
    pub(super) async fn connect<T, F>(&self, config: Config, connect: impl Fn(Config) -> F) -> Result<T, ConnectError>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let count = config.get_hosts().len();
        let lists_fit =
            [0, 1, count].contains(&config.get_ports().len()) && [0, count].contains(&config.get_hostaddrs().len());
        // The driver explains lists that do not fit.
        if count < 2 || !lists_fit {
            return connect(config).await.map_err(ConnectError::Driver);
        }

        let limit = config.get_connect_timeout().copied().unwrap_or(Duration::MAX);
        let mut failure = ConnectError::Timeout(limit);
        for index in self.order(&config) {
            self.next.store((index + 1) % count, Ordering::Relaxed);
            let mut single = with_one_host(&config, index);
            // This leaves time for a second address of the name.
            single.connect_timeout(limit / 2);

            failure = match timeout(limit, connect(single)).await {
                Ok(Ok(connection)) => {
                    self.next.store(index, Ordering::Relaxed);
                    return Ok(connection);
                }
                Ok(Err(error)) => ConnectError::Driver(error),
                Err(_) => ConnectError::Timeout(limit),
            };
        }
        Err(failure)
    }

    fn order(&self, config: &Config) -> Vec<usize> {
        let mut order = Vec::from_iter(0..config.get_hosts().len());
        if config.get_load_balance_hosts() == LoadBalanceHosts::Random {
            let random = RandomState::new();
            order.sort_by_key(|index| random.hash_one(index));
        } else if config.get_target_session_attrs() == TargetSessionAttrs::ReadWrite {
            // Otherwise, the last host that worked may be a standby.
            order.rotate_left(self.next.load(Ordering::Relaxed));
        }
        order
    }
}

/// The driver cannot remove hosts from its settings, so this copies all others.
fn with_one_host(all: &Config, index: usize) -> Config {
    let mut one = Config::new();
    match &all.get_hosts()[index] {
        Host::Tcp(name) => one.host(name),
        Host::Unix(folder) => one.host_path(folder),
    };
    copy(&mut one, Config::hostaddr, all.get_hostaddrs().get(index).copied());
    copy(&mut one, Config::port, all.get_ports().get(index).or(all.get_ports().first()).copied());

    copy(&mut one, Config::user, all.get_user());
    copy(&mut one, Config::password, all.get_password());
    copy(&mut one, Config::dbname, all.get_dbname());
    copy(&mut one, Config::options, all.get_options());
    copy(&mut one, Config::application_name, all.get_application_name());
    copy(&mut one, Config::connect_timeout, all.get_connect_timeout().copied());
    copy(&mut one, Config::tcp_user_timeout, all.get_tcp_user_timeout().copied());
    copy(&mut one, Config::keepalives_interval, all.get_keepalives_interval());
    copy(&mut one, Config::keepalives_retries, all.get_keepalives_retries());

    // PostgreSQL has no TLS on Unix sockets, so libpq ignores the mode there.
    let is_socket = matches!(one.get_hosts(), [Host::Unix(_)]) && one.get_hostaddrs().is_empty();
    one.ssl_mode(if is_socket { SslMode::Disable } else { all.get_ssl_mode() })
        .ssl_negotiation(all.get_ssl_negotiation())
        .channel_binding(all.get_channel_binding())
        .keepalives(all.get_keepalives())
        .keepalives_idle(all.get_keepalives_idle())
        .target_session_attrs(all.get_target_session_attrs())
        .load_balance_hosts(all.get_load_balance_hosts());
    one
}

fn copy<T>(config: &mut Config, set: fn(&mut Config, T) -> &mut Config, value: Option<T>) {
    if let Some(value) = value {
        set(config, value);
    }
}

#[test]
fn single_host_keeps_every_option() {
    let options = "user=u password=p dbname=d options=o application_name=a connect_timeout=3 tcp_user_timeout=4 \
                   keepalives=0 keepalives_idle=5 keepalives_interval=6 keepalives_retries=7 sslmode=require \
                   sslnegotiation=direct channel_binding=require target_session_attrs=read-write \
                   load_balance_hosts=random";
    let parse = |hosts: &str| format!("{hosts} {options}").parse::<Config>().unwrap();

    let all = parse("host=a,b port=1,2 hostaddr=127.0.0.1,127.0.0.2");
    assert_eq!(with_one_host(&all, 1), parse("host=b port=2 hostaddr=127.0.0.2"));
    assert_eq!(with_one_host(&parse("host=a,b port=1"), 1), parse("host=b port=1"));
    assert_eq!(with_one_host(&parse("host=a,/run port=1"), 1).get_ssl_mode(), SslMode::Disable);
}
