//! Binds the addresses of the configuration.

use std::{
    io,
    net::{SocketAddr, TcpListener, UdpSocket},
    time::Duration,
};

use socket2::{Domain, Socket, Type};

/// A port could not be bound.
#[derive(Debug, thiserror::Error)]
#[error("{key}: cannot listen on {address}: {cause}; {advice}")]
pub struct BindError {
    key: String,
    address: SocketAddr,
    cause: io::Error,
    advice: &'static str,
}

/// A listener and its address. The system has chosen the port if the configuration says 0.
#[derive(Debug)]
pub struct Bound {
    pub listener: TcpListener,
    pub address: SocketAddr,
}

/// Binds the address of a setting.
pub fn bind(key: &str, address: SocketAddr) -> Result<Bound, BindError> {
    /// How many connections may wait in the kernel when many clients reconnect. The system may allow fewer.
    const BACKLOG: i32 = 16_384;
    let open = || {
        let socket = Socket::new(Domain::for_address(address), Type::STREAM.nonblocking(), None)?;
        // Without this a restart would have to wait until old connections time out.
        socket.set_reuse_address(true)?;
        set_options(&socket)?;
        socket.bind(&address.into())?;
        socket.listen(BACKLOG)?;
        let listener = TcpListener::from(socket);
        let address = listener.local_addr()?;
        Ok(Bound { listener, address })
    };
    open().map_err(|cause| BindError { key: key.to_owned(), address, advice: advice(&cause), cause })
}

/// Binds the address of a setting for datagrams, and with `has_tcp` the same port for connections.
pub fn bind_datagrams(key: &str, address: SocketAddr, has_tcp: bool) -> Result<(UdpSocket, Option<Bound>), BindError> {
    /// Datagrams wait here while the gateway is busy. The system may allow less.
    const BUFFER_BYTES: usize = 8 << 20;
    /// The port that the system chooses for TCP may be in use for UDP.
    const ATTEMPTS: usize = 10;
    let open = |address: SocketAddr| {
        let socket = Socket::new(Domain::for_address(address), Type::DGRAM.nonblocking(), None)?;
        socket.set_recv_buffer_size(BUFFER_BYTES)?;
        socket.set_send_buffer_size(BUFFER_BYTES)?;
        socket.bind(&address.into())?;
        Ok(UdpSocket::from(socket))
    };
    let both = || {
        let bound = has_tcp.then(|| bind(key, address)).transpose()?;
        let opened = open(bound.as_ref().map_or(address, |bound| bound.address));
        let failed = |cause| BindError { key: key.to_owned(), address, advice: advice(&cause), cause };
        Ok((opened.map_err(failed)?, bound))
    };
    let attempts = if address.port() == 0 { ATTEMPTS } else { 1 };
    (1..attempts).fold(both(), |result, _| result.or_else(|_| both()))
}

/// Sets the options of all connections on the listener. They inherit them, which saves three system calls for each
/// connection.
fn set_options(socket: &Socket) -> io::Result<()> {
    /// The kernel closes a connection whose client acknowledges nothing or has a full receive buffer for this long, so
    /// every write has a deadline.
    const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(60);
    /// How many unsent bytes the kernel may hold. The default is megabytes, and a slow client would read minutes of old
    /// prices first. Updates that wait in the server can still be replaced by newer ones. At 48 kbit/s, this takes
    /// three seconds. It does not limit the bytes that are in flight, and so not the speed of a connection with a long
    /// round trip.
    const UNSENT_MAX: u32 = 16 * 1024;
    // The server writes complete messages, so waiting for more data would only delay them.
    socket.set_tcp_nodelay(true)?;
    socket.set_tcp_user_timeout(Some(UNACKNOWLEDGED_MAX))?;
    socket.set_tcp_notsent_lowat(UNSENT_MAX)
}

fn advice(cause: &io::Error) -> &'static str {
    match cause.kind() {
        io::ErrorKind::AddrInUse => {
            "another process uses this port; stop that process or choose another port, or 0 for any free one"
        }
        io::ErrorKind::PermissionDenied => "choose a port above 1023, or allow the process to bind low ports",
        io::ErrorKind::AddrNotAvailable => "choose an address of this machine, or 0.0.0.0 for all of them",
        _ => "choose another address",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_inherit_the_options_of_the_listener() {
        let Bound { listener, address } = bind("listen.http", "127.0.0.1:0".parse().unwrap()).unwrap();
        let client = std::net::TcpStream::connect(address).unwrap();
        let accepted = loop {
            match listener.accept() {
                Ok((stream, _)) => break Socket::from(stream),
                Err(error) => assert_eq!(error.kind(), io::ErrorKind::WouldBlock),
            }
        };
        assert!(accepted.tcp_nodelay().unwrap());
        assert_eq!(accepted.tcp_user_timeout().unwrap(), Some(Duration::from_secs(60)));
        assert_eq!(accepted.tcp_notsent_lowat().unwrap(), 16 * 1024);
        drop(client);
    }

    #[test]
    fn error_for_used_port_names_setting_and_remedy() {
        let first = bind("listen.http", "127.0.0.1:0".parse().unwrap()).unwrap();
        let address = first.address;
        let error = bind("listen.http", address).unwrap_err().to_string();
        assert!(error.starts_with(&format!("listen.http: cannot listen on {address}")), "{error}");
        assert!(error.contains("another process uses this port"), "{error}");
    }
}
