//! Notifications in blocks (RFC 7959, section 2.6). The client gets the first block, and requests the others.
//!
//! An ordinary response is not acknowledged, so the server would not know whether the last block arrived. It therefore
//! sends that block as a separate, confirmable response, whose acknowledgement completes the delivery.

use tickwire_broker::Filter;

use super::{
    Server,
    addresses::Trust,
    content::Written,
    login::Caller,
    observer::{LastBlock, Stage},
    request::Request,
    respond::Reply,
};
use crate::{Refusal, RefusalKind, metrics};

/// How long a client may take for the next block. It repeats its request for 45 s.
const NEXT_BLOCK_WAIT_MS: u64 = 50_000;

/// How often a client gets the first block of a message without asking for more, before the message is dropped.
const UNREAD_MAX: u8 = 4;

impl Server {
    /// Serves a GET for a further block of a notification. Returns whether there is such a notification.
    pub(super) fn continue_delivery(
        &mut self,
        caller: &Caller,
        request: &Request<'_>,
        reply: &mut Reply,
        filter: &Filter,
    ) -> Result<bool, Refusal> {
        let Some(index) = caller.client.or_else(|| self.anonymous.get(&reply.peer).copied()) else { return Ok(false) };
        // The request may come from the observer at a new address, or from another program with the same login. The
        // latter has its own download.
        let may_have_moved = !self.has_download(reply.peer, filter);
        let found = self.clients[index].observers.iter().enumerate().find_map(|(position, observer)| {
            let notification = observer.delivery.as_ref()?.notification.as_ref()?;
            // The transports must match, because the last block is retransmitted to the observer in this request's
            // format.
            let may_be_same = may_have_moved && observer.peer.transport == reply.peer.transport;
            let is_reader = observer.peer == reply.peer || may_be_same && notification.packet_id.is_some();
            (is_reader && notification.observation.filter == *filter).then_some((position, observer, notification))
        });
        let (Some((position, observer, notification)), Some(block)) = (found, reply.block2) else { return Ok(false) };
        if block.offset() >= notification.content.body.len() && self.has_download(reply.peer, filter) {
            // The client reads a longer value of the same topic.
            return Ok(false);
        }
        if notification.has_expired(self.sender.now) {
            self.abandon_delivery(index, position);
            self.send_waiting(index);
            return Err(RefusalKind::NotFound.because("the command has expired"));
        }
        reply.is_verified = observer.peer == reply.peer && observer.trust > Trust::None;
        // Some clients ask by repeating their registration, and read the options of the message from its last block.
        let number = (request.observe == Some(0)).then_some(notification.number);
        let needs_ack = reply.header.is_some() && (notification.packet_id.is_some() || notification.topic.is_some());
        let mut content = notification.content.clone();
        // A retransmission of this request must not be mistaken for a request for the next notification.
        self.remember_response(request, reply);
        if needs_ack && (block.offset()..block.offset() + block.size()).contains(&content.body.len().wrapping_sub(1)) {
            self.acknowledge(reply);
            let last = LastBlock { token: reply.token, block, has_options: number.is_some() };
            self.sender.send_last_block(index, &mut self.clients[index].observers[position], reply.peer, last);
        } else if self.send_content(reply, &mut content, number)? == Written::End {
            self.finish_delivery(index, position);
        } else if let Some(delivery) = self.clients[index].observers[position].delivery.as_deref_mut()
            && delivery.last_block.is_none()
        {
            self.sender.forget_ids(Some(delivery));
            delivery.stage = Stage::Reading { has_begun: true };
            delivery.due_at = self.sender.now + NEXT_BLOCK_WAIT_MS;
        }
        self.send_waiting(index);
        Ok(true)
    }

    /// Handles a client that has not requested the second block. Its request may have been lost, so a message from the
    /// session is sent again a few times.
    pub(super) fn blocks_unread(&mut self, index: usize, position: usize) {
        let observer = &mut self.clients[index].observers[position];
        let Some(unread) = observer.delivery.as_ref().and_then(|delivery| delivery.notification.as_ref()) else {
            return;
        };
        let peer = observer.peer;
        let filter = unread.observation.filter.clone();
        let content = unread.content.clone();
        if unread.packet_id.is_some() {
            observer.unread = (observer.unread + 1) % UNREAD_MAX;
            if observer.unread > 0 {
                return self.abandon_delivery(index, position);
            }
            metrics::dropped("blocks_unread", 1);
            self.host.warn(peer.address, "blocks_unread", "a CoAP client has not fetched the blocks of a message");
        }
        self.keep_download(peer, &filter, content);
        self.end_delivery(index, position, |connection, packet_id| connection.finish(packet_id, false));
    }
}
