//! A UDP socket for many CoAP clients: it logs them in, observes for them, and acknowledges all that is confirmable.

use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    time::{Duration, Instant},
};

use rustix::{io::Errno, net::RecvFlags};
use tickwire_bench::BenchError;
use tickwire_coap::packet::{Code, Header, Kind, Outgoing, Packet, Token, option};

use super::Gateway;

/// The size of the buffers that a node asks for. The kernel may give less.
const SOCKET_BUFFER_BYTES: usize = 8 << 20;

/// No datagram of the bench or for it is longer.
pub(super) const DATAGRAM_BYTES: usize = 2048;

/// How long a blocking read waits before its thread looks whether it should end.
const READ_TIMEOUT: Duration = Duration::from_millis(50);

/// How many requests wait for their responses. They must fit into the smallest socket buffer.
const WINDOW: usize = 64;

/// When and how often a request is sent, if it gets no response.
const ACK_TIMEOUT: Duration = Duration::from_secs(2);
const TRANSMISSIONS: usize = 5;

/// The clients of the bench do not log out, so the node ends their sessions after ten minutes of silence.
const EXPIRY: &[u8] = b"expiry=600";

/// The value of No-Response that turns off all responses except refusals (RFC 7967, section 2.1).
const NO_SUCCESS: u32 = 2;

/// A socket that exchanges datagrams with one server.
#[derive(Debug)]
pub(super) struct Endpoint {
    socket: UdpSocket,
    server: SocketAddr,
    last_id: u16,
    last_token: u32,
    received: Vec<u8>,
}

/// A client that has logged in: the parameter `t=…` of its requests.
#[derive(Debug)]
pub(super) struct Login(Vec<u8>);

/// A socket with large buffers, on the loopback interface if `peer` is there.
pub(super) fn bind_for(peer: SocketAddr) -> Result<UdpSocket, BenchError> {
    let ip = match peer {
        _ if peer.ip().is_loopback() => peer.ip(),
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let bind = || {
        let socket = UdpSocket::bind((ip, 0))?;
        socket2::SockRef::from(&socket).set_recv_buffer_size(SOCKET_BUFFER_BYTES)?;
        socket.set_read_timeout(Some(READ_TIMEOUT))?;
        Ok::<_, io::Error>(socket)
    };
    bind().map_err(BenchError::machine("open a UDP socket"))
}

impl Endpoint {
    pub(super) fn open(server: SocketAddr) -> Result<Self, BenchError> {
        let socket = bind_for(server)?;
        socket.connect(server).map_err(BenchError::unreachable(server))?;
        Ok(Self { socket, server, last_id: 0, last_token: 0, received: vec![0; DATAGRAM_BYTES] })
    }

    pub(super) fn address(&self) -> Result<SocketAddr, BenchError> {
        self.socket.local_addr().map_err(BenchError::machine("read the address of a socket"))
    }

    /// Logs each of these users in.
    pub(super) fn log_in(&mut self, gateway: &Gateway<'_>, users: &[String]) -> Result<Vec<Login>, BenchError> {
        let mut logins = Vec::with_capacity(users.len());
        for users in users.chunks(WINDOW) {
            let requests = users.iter().map(|user| {
                let (mut request, token) = self.request(Kind::Confirmable, Code::POST, "login");
                request.bytes(option::URI_QUERY, b"id=bench").bytes(option::URI_QUERY, EXPIRY);
                Ok((token, written(&request, (gateway.sign)(user)?.as_bytes())))
            });
            let requests = requests.collect::<Result<Vec<_>, BenchError>>()?;
            let tokens = self.exchange(&requests, |response| response.code == Code::CREATED)?;
            logins.extend(tokens.iter().map(|token| Login([b"t=", &token[..]].concat())));
        }
        Ok(logins)
    }

    /// Lets each client observe the filter for its name.
    pub(super) fn observe(
        &mut self,
        logins: &[Login],
        names: &[String],
        filter_of: fn(&str) -> String,
    ) -> Result<(), BenchError> {
        for (logins, names) in logins.chunks(WINDOW).zip(names.chunks(WINDOW)) {
            let requests = logins.iter().zip(names).map(|(login, name)| {
                let path = format!("ps/{}", filter_of(name));
                let (mut request, token) = self.request(Kind::Confirmable, Code::GET, &path);
                request.number(option::OBSERVE, 0).bytes(option::URI_QUERY, &login.0);
                (token, written(&request, &[]))
            });
            let requests: Vec<_> = requests.collect();
            self.exchange(&requests, |response| response.options.get(option::OBSERVE).is_some())?;
        }
        Ok(())
    }

    /// A message that is not confirmable, and has a response only if it is refused.
    pub(super) fn message(&mut self, login: &Login, path: &str, payload: &[u8]) -> Vec<u8> {
        let (mut request, _) = self.request(Kind::NonConfirmable, Code::POST, path);
        request.bytes(option::URI_QUERY, &login.0).number(option::NO_RESPONSE, NO_SUCCESS);
        written(&request, payload)
    }

    /// Gives a datagram the next message id, so that it can be sent as a new message.
    pub(super) fn renew_id(&mut self, datagram: &mut [u8]) {
        datagram[2..4].copy_from_slice(&self.next_id().to_be_bytes());
    }

    pub(super) fn send(&self, datagram: &[u8]) -> Result<(), BenchError> {
        self.socket.send(datagram).map(drop).map_err(BenchError::unreachable(self.server))
    }

    /// The next message, if one arrives within a short time.
    pub(super) fn receive(&mut self) -> Result<Option<Packet<'_>>, BenchError> {
        self.read(RecvFlags::empty())
    }

    /// The next message, if one has arrived.
    pub(super) fn try_receive(&mut self) -> Result<Option<Packet<'_>>, BenchError> {
        self.read(RecvFlags::DONTWAIT)
    }

    fn read(&mut self, flags: RecvFlags) -> Result<Option<Packet<'_>>, BenchError> {
        let len = match rustix::net::recv(&self.socket, &mut self.received[..], flags) {
            Ok((len, _)) => len,
            Err(Errno::AGAIN | Errno::INTR) => return Ok(None),
            Err(error) => return Err(BenchError::unreachable(self.server)(error.into())),
        };
        let packet = Packet::read_datagram(&self.received[..len]).map_err(|error| self.refused(error.to_string()))?;
        if let Some(Header { kind: Kind::Confirmable, message_id }) = packet.header {
            let header = Header { kind: Kind::Acknowledgement, message_id };
            self.send(&written(&Outgoing::new(Some(header), Code::EMPTY, Token::default()), &[]))?;
        }
        Ok(Some(packet))
    }

    fn next_id(&mut self) -> u16 {
        self.last_id = self.last_id.wrapping_add(1);
        self.last_id
    }

    fn request<'a>(&mut self, kind: Kind, method: Code, path: &'a str) -> (Outgoing<'a>, Token) {
        self.last_token = self.last_token.wrapping_add(1);
        let token = Token::new(&self.last_token.to_be_bytes()).expect("a token has room for four bytes");
        let mut request = Outgoing::new(Some(Header { kind, message_id: self.next_id() }), method, token);
        for segment in path.split('/') {
            request.bytes(option::URI_PATH, segment.as_bytes());
        }
        (request, token)
    }

    /// Sends requests until each has a response, and returns the payloads of these.
    fn exchange(
        &mut self,
        requests: &[(Token, Vec<u8>)],
        is_success: fn(&Packet<'_>) -> bool,
    ) -> Result<Vec<Vec<u8>>, BenchError> {
        let mut payloads = vec![None; requests.len()];
        for _ in 0..TRANSMISSIONS {
            for ((_, datagram), _) in requests.iter().zip(&payloads).filter(|(_, payload)| payload.is_none()) {
                self.send(datagram)?;
            }
            let repeat_at = Instant::now() + ACK_TIMEOUT;
            while Instant::now() < repeat_at {
                let Some(response) = self.receive()? else { continue };
                let Some(place) = requests.iter().position(|(token, _)| *token == response.token) else { continue };
                if !is_success(&response) {
                    let problem = described(&response);
                    return Err(self.refused(problem));
                }
                payloads[place] = Some(response.payload.to_vec());
                if payloads.iter().all(Option::is_some) {
                    return Ok(payloads.into_iter().flatten().collect());
                }
            }
        }
        Err(BenchError::TimedOut(format!("{} does not answer a CoAP request; is it listen.coap?", self.server)))
    }

    fn refused(&self, problem: String) -> BenchError {
        BenchError::Refused { address: self.server.to_string(), problem }
    }
}

/// The code and the text of a refusal.
pub(super) fn described(response: &Packet<'_>) -> String {
    format!("{:?} {}", response.code, String::from_utf8_lossy(response.payload).escape_debug())
}

pub(super) fn written(message: &Outgoing<'_>, payload: &[u8]) -> Vec<u8> {
    let mut datagram = Vec::new();
    message.write(payload, &mut datagram);
    datagram
}
