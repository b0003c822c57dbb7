//! A UDP socket that reads in batches, and answers from the address to which a client has sent.

use std::{
    io,
    io::IoSliceMut,
    net::{IpAddr, SocketAddr},
    task::{Context, Poll, ready},
};

use quinn_udp::{RecvMeta, Transmit, UdpSocketState};
use tickwire_coap::{Peer, metrics::dropped};
use tickwire_runtime::telemetry;
use tokio::{io::Interest, net::UdpSocket};

use super::overflow::Overflow;

/// How many datagrams one system call reads.
const BATCH: usize = 32;

/// The kernel may join the datagrams of one sender up to this length. Only the pages that are written take memory.
const BUFFER_BYTES: usize = 64 * 1024;

/// One UDP port.
#[derive(Debug)]
pub(super) struct DatagramSocket {
    socket: UdpSocket,
    state: UdpSocketState,
    pub(super) address: SocketAddr,
    /// For a socket that listens on all interfaces, the local addresses to which clients have sent. A client ignores a
    /// response that comes from another address.
    local_addresses: Vec<IpAddr>,
    buffers: Vec<u8>,
    overflow: Overflow,
}

impl DatagramSocket {
    pub(super) fn new(socket: std::net::UdpSocket) -> io::Result<Self> {
        Ok(Self {
            state: UdpSocketState::new((&socket).into())?,
            address: socket.local_addr()?,
            socket: UdpSocket::from_std(socket)?,
            local_addresses: Vec::new(),
            buffers: vec![0; BATCH * BUFFER_BYTES],
            overflow: Overflow::default(),
        })
    }

    /// Calls `each` for a batch of datagrams, with the sender and the index of the local address.
    pub(super) fn poll_receive(
        &mut self,
        context: &mut Context<'_>,
        mut each: impl FnMut(SocketAddr, u8, &[u8]),
    ) -> Poll<()> {
        self.overflow.check(&self.socket, self.address);
        if ready!(self.socket.poll_recv_ready(context)).is_err() {
            return Poll::Pending;
        }
        let mut chunks = self.buffers.chunks_mut(BUFFER_BYTES);
        let mut buffers: [_; BATCH] = std::array::from_fn(|_| IoSliceMut::new(chunks.next().unwrap_or_default()));
        let mut metas = [RecvMeta::default(); BATCH];
        let mut count = 0;
        // An error concerns only one datagram, so the socket stays in use.
        let _ = self.socket.try_io(Interest::READABLE, || {
            count = self.state.recv((&self.socket).into(), &mut buffers, &mut metas)?;
            // A batch that is not full has emptied the socket, so no further call is needed to learn that.
            if count < BATCH { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(()) }
        });
        // A few large datagrams also fill a small buffer.
        if count == BATCH || metas[..count].iter().map(|meta| meta.len).sum::<usize>() >= BUFFER_BYTES {
            self.overflow.note_backlog();
        }
        for (buffer, meta) in buffers.iter().zip(&metas).take(count) {
            let sent_to = meta.dst_ip.filter(|_| self.address.ip().is_unspecified());
            let local = sent_to.and_then(|address| number_of(&mut self.local_addresses, address)).unwrap_or(u8::MAX);
            buffer[..meta.len].chunks(meta.stride.max(1)).for_each(|datagram| each(meta.addr, local, datagram));
        }
        Poll::Ready(())
    }

    /// Sends a datagram, or drops it if the kernel does not take it. Confirmable messages are retransmitted.
    pub(super) fn send(&self, peer: Peer, datagram: &[u8]) {
        let sent = match self.local_addresses.get(usize::from(peer.local)) {
            // This bypasses Tokio, which would refuse to send until it has seen that the socket is writable.
            None => socket2::SockRef::from(&self.socket).send_to(datagram, &peer.address.into()).map(drop),
            Some(&local) => {
                let transmit = Transmit {
                    destination: peer.address,
                    ecn: None,
                    contents: datagram,
                    segment_size: None,
                    src_ip: Some(local),
                };
                self.state.try_send((&self.socket).into(), &transmit)
            }
        };
        if let Err(error) = sent {
            dropped("send_failed", 1);
            telemetry::warn(
                "send_failed",
                "a CoAP datagram cannot be sent",
                &format_args!("{}: {error}", peer.address),
            );
        }
    }
}

/// The index of a local address, which is added if it is new. `None` if the list is full, in which case the kernel
/// chooses the source address of the response.
fn number_of(known: &mut Vec<IpAddr>, address: IpAddr) -> Option<u8> {
    let position = known.iter().position(|other| *other == address).unwrap_or(known.len());
    let number = u8::try_from(position).ok().filter(|number| *number < u8::MAX)?;
    if position == known.len() {
        known.push(address);
    }
    Some(number)
}
