//! The PROXY protocol, versions 1 and 2: a proxy names the client in front of its first bytes.

use std::{
    io,
    net::{IpAddr, SocketAddr},
};

use ppp::{HeaderResult, v1, v2};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _},
    net::TcpStream,
};

/// The first bytes of version 1.
const TEXT_SIGNATURE: &[u8] = b"PROXY ";
/// The first bytes of version 2.
const SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
/// The signature of version 2, a command, an address family and the length of the rest.
const BINARY_START: usize = SIGNATURE.len() + 4;
/// The longest header of version 1, with the end of its line.
const TEXT_MAX: usize = 107;
/// The longest header of version 2. Proxies add facts about the client's certificate, for example.
const BINARY_MAX: usize = 4 * 1024;

/// The beginning of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ProxyHeader {
    /// There is no header.
    Absent,
    /// The proxy speaks for itself, as in a health check.
    Local,
    /// The proxy names this client.
    Client(SocketAddr),
}

/// Whether the first bytes of a connection may be a header or a part of one. TLS, MQTT and valid HTTP differ from it
/// after a few bytes.
pub(super) fn may_begin(bytes: &[u8]) -> bool {
    // Proxies also pass on HTTP requests with the method `PROXY`, and take a node that does not answer them for dead.
    [&b"PROXY TCP"[..], b"PROXY UNKNOWN", SIGNATURE]
        .into_iter()
        .any(|signature| signature.iter().zip(bytes).all(|(one, other)| one == other))
}

/// Reads the header if there is one. `read` has the bytes that were read before, and afterwards the bytes after the
/// header. Nothing is read after a header or from a TLS handshake, which needs the connection from its first byte.
///
/// # Errors
/// If the header is malformed, or the connection ends.
pub(super) async fn read(stream: &mut TcpStream, read: &mut Vec<u8>) -> io::Result<ProxyHeader> {
    let mut first = [0];
    if read.is_empty() && stream.peek(&mut first).await? == 1 && !may_begin(&first) {
        return Ok(ProxyHeader::Absent);
    }
    read_from(stream, read).await
}

async fn read_from(stream: &mut (impl AsyncRead + Unpin), read: &mut Vec<u8>) -> io::Result<ProxyHeader> {
    while may_begin(read) {
        let len = length_at_least(read)?;
        let known = read.len();
        if len <= known {
            let header = parse(&read[..len]).ok_or_else(|| malformed("the PROXY header is malformed"));
            read.drain(..len);
            return header;
        }
        read.resize(len, 0);
        stream.read_exact(&mut read[known..]).await?;
    }
    Ok(ProxyHeader::Absent)
}

/// The length of the header that begins with these bytes, as far as they show it.
fn length_at_least(bytes: &[u8]) -> io::Result<usize> {
    let (len, max) = match bytes.get(BINARY_START - 2..BINARY_START) {
        Some(&[high, low]) if bytes.starts_with(SIGNATURE) => {
            (BINARY_START + usize::from(u16::from_be_bytes([high, low])), BINARY_MAX)
        }
        _ if bytes.starts_with(SIGNATURE) => (BINARY_START, BINARY_MAX),
        _ if bytes.starts_with(TEXT_SIGNATURE) => {
            (bytes.iter().position(|byte| *byte == b'\n').unwrap_or(bytes.len()) + 1, TEXT_MAX)
        }
        _ => return Ok(bytes.len() + 1),
    };
    if len > max { Err(malformed("the PROXY header is too long")) } else { Ok(len) }
}

fn malformed(what: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

/// Parses a complete header. `None` if it is malformed.
fn parse(header: &[u8]) -> Option<ProxyHeader> {
    let address = |ip: IpAddr, port| ProxyHeader::Client(SocketAddr::new(ip.to_canonical(), port));
    Some(match HeaderResult::parse(header) {
        HeaderResult::V1(header) => match header.ok()?.addresses {
            v1::Addresses::Tcp4(client) => address(client.source_address.into(), client.source_port),
            v1::Addresses::Tcp6(client) => address(client.source_address.into(), client.source_port),
            v1::Addresses::Unknown => ProxyHeader::Local,
        },
        HeaderResult::V2(header) => {
            let header = header.ok()?;
            match header.addresses {
                _ if header.command == v2::Command::Local => ProxyHeader::Local,
                v2::Addresses::IPv4(client) => address(client.source_address.into(), client.source_port),
                v2::Addresses::IPv6(client) => address(client.source_address.into(), client.source_port),
                v2::Addresses::Unix(_) | v2::Addresses::Unspecified => ProxyHeader::Local,
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The header at the beginning of some data, and the data after it. The result must not depend on how much was read
    /// before.
    async fn header_of(sent: &[u8]) -> Result<(ProxyHeader, Vec<u8>), io::ErrorKind> {
        let mut results = Vec::new();
        for known in 0..=sent.len() {
            let mut read = sent[..known].to_vec();
            let mut stream = &sent[known..];
            let header = read_from(&mut stream, &mut read).await.map_err(|error| error.kind());
            if known == 0 && header.is_ok_and(|header| header != ProxyHeader::Absent) {
                assert_eq!(read, b"", "nothing is read after a header");
            }
            results.push(header.map(|header| (header, [&read, stream].concat())));
        }
        results.dedup();
        assert_eq!(results.len(), 1, "{results:?}");
        results.remove(0)
    }

    #[tokio::test]
    async fn header_names_the_client_and_leaves_what_follows() {
        let binary = |command: u8, family: u8, rest: &[u8]| {
            [SIGNATURE, &[0x20 | command, family, 0, u8::try_from(rest.len()).unwrap()], rest].concat()
        };
        let client = |address: &str| ProxyHeader::Client(address.parse().unwrap());
        let ipv4 = [203, 0, 113, 9, 10, 0, 0, 1, 0x10, 0, 0x07, 0x5b];
        for (header, expected) in [
            (b"PROXY TCP4 203.0.113.9 10.0.0.1 4096 1883\r\n".to_vec(), client("203.0.113.9:4096")),
            (b"PROXY TCP6 2001:db8::9 2001:db8::1 4096 1883\r\n".to_vec(), client("[2001:db8::9]:4096")),
            (b"PROXY UNKNOWN\r\n".to_vec(), ProxyHeader::Local),
            (binary(1, 0x11, &ipv4), client("203.0.113.9:4096")),
            (binary(1, 0x11, &[&ipv4[..], &[4, 0, 1, 0]].concat()), client("203.0.113.9:4096")),
            (binary(0, 0, &[]), ProxyHeader::Local),
        ] {
            let sent = [&header[..], b"data\r\n"].concat();
            assert_eq!(header_of(&sent).await, Ok((expected, b"data\r\n".to_vec())), "{header:?}");
        }
    }

    #[tokio::test]
    async fn connection_without_a_header_loses_no_byte() {
        for sent in [
            &b"\x10\x0c\0\x04MQTT"[..],
            b"POST / HTTP/1.1",
            b"PRI * HTTP/2.0",
            b"PROPFIND /",
            b"PROXY / HTTP/1.1\r\n",
            b"\r\nGET /",
        ] {
            assert_eq!(header_of(sent).await, Ok((ProxyHeader::Absent, sent.to_vec())));
        }
    }

    #[tokio::test]
    async fn malformed_header_is_refused() {
        for header in [
            &b"PROXY TCP4 203.0.113.9 10.0.0.1 4096\r\n"[..],
            &[b"PROXY TCP4 ", &[b'1'; 200][..]].concat(),
            &[SIGNATURE, &[0x21, 0x11, 0xff, 0xff]].concat(),
        ] {
            assert_eq!(header_of(header).await, Err(io::ErrorKind::InvalidData), "{header:?}");
        }
    }
}
