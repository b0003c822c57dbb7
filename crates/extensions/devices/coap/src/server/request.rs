//! Reads the options of a request.

use bytes::Bytes;
use tickwire_broker::Filter;

use super::{respond::Reply, uploads::Payload};
use crate::{
    Refusal, RefusalKind,
    packet::{Block, Code, Packet, option},
};

/// The longest topic. A notification has it in one datagram with a block.
pub(super) const TOPIC_BYTES_MAX: usize = 1_024;

/// A request whose options are valid.
#[derive(Debug)]
pub(super) struct Request<'a> {
    pub(super) method: Code,
    /// The segments, each after a slash.
    path: String,
    pub(super) query: Query<'a>,
    pub(super) observe: Option<u32>,
    pub(super) echo: Option<&'a [u8]>,
    pub(super) tag: Option<&'a [u8]>,
    /// The size of the whole payload, if the client has said it.
    pub(super) size: Option<u32>,
    pub(super) format: Option<u32>,
    pub(super) payload: &'a [u8],
    /// The whole message.
    pub(super) bytes: &'a [u8],
}

/// The resource that a path names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Resource<'a> {
    Login,
    Topics,
    Topic(&'a str),
    Links,
    Unknown,
}

/// The parameters of a request.
#[derive(Debug, Default, Hash)]
pub(super) struct Query<'a> {
    pub(super) token: Option<&'a str>,
    pub(super) client_id: Option<&'a str>,
    pub(super) expiry: Option<u32>,
    pub(super) retain: bool,
    pub(super) event: Option<&'a str>,
    /// The name of a parameter that no resource has.
    pub(super) unknown: Option<&'a str>,
}

fn text(value: &[u8]) -> Result<&str, Refusal> {
    let text = std::str::from_utf8(value).ok().filter(|text| !text.contains('\0'));
    text.ok_or_else(|| RefusalKind::BadRequest.because("the path and the query must be UTF-8 without NUL"))
}

/// The beginning of a client's text, for a message.
pub(super) fn shown(text: &str) -> &str {
    &text[..text.floor_char_boundary(100)]
}

impl<'a> Request<'a> {
    /// Reads a request. The options that shape the response go to `reply`, also if there is an error.
    pub(super) fn read(packet: &Packet<'a>, bytes: &'a [u8], reply: &mut Reply) -> Result<Self, Refusal> {
        let mut request = Self {
            method: packet.code,
            path: String::with_capacity(64),
            query: Query::default(),
            observe: None,
            echo: None,
            tag: None,
            size: None,
            format: None,
            payload: packet.payload,
            bytes,
        };
        let mut last = None;
        for (number, value) in packet.options {
            let is_repeated = last.replace(number) == Some(number);
            let is_known = request.read_option(number, value, is_repeated, reply)?;
            if !is_known && option::is_critical(number) {
                return Err(RefusalKind::BadOption.because(format!("option {number} is unknown, repeated or invalid")));
            }
        }
        Ok(request)
    }

    /// Returns whether the option is understood. One with a wrong length or too many values is not (RFC 7252, sections
    /// 5.4.3 and 5.4.5).
    fn read_option(
        &mut self,
        number: u16,
        value: &'a [u8],
        is_repeated: bool,
        reply: &mut Reply,
    ) -> Result<bool, Refusal> {
        let short_number = |len_max| option::number(value).filter(|_| value.len() <= len_max);
        let block = |peer: crate::Peer| match Block::read(value) {
            Some(Block { exponent: 7, .. }) if !peer.transport.is_reliable() => {
                Err(RefusalKind::BadRequest.because("the block size 7 is reserved"))
            }
            block => Ok(block),
        };
        match number {
            option::URI_PATH => self.path.extend(["/", text(value)?]),
            option::URI_QUERY => self.query.read(text(value)?)?,
            option::ETAG => {
                if let Some(free) = reply.etags.iter_mut().find(|etag| etag.is_none()) {
                    *free = value.try_into().ok();
                }
            }
            _ if is_repeated => return Ok(false),
            option::URI_HOST | option::URI_PORT => {}
            option::OBSERVE => self.observe = short_number(3),
            option::ECHO => self.echo = Some(value),
            option::REQUEST_TAG => self.tag = Some(value),
            option::SIZE1 => self.size = short_number(4),
            option::CONTENT_FORMAT => self.format = short_number(2),
            option::NO_RESPONSE => reply.unwanted = short_number(1).unwrap_or(0),
            option::ACCEPT => return Ok(short_number(2).map(|format| reply.accept = Some(format)).is_some()),
            option::BLOCK1 => return Ok(block(reply.peer)?.map(|block| reply.block1 = Some(block)).is_some()),
            option::BLOCK2 => return Ok(block(reply.peer)?.map(|block| reply.block2 = Some(block)).is_some()),
            _ => return Ok(false),
        }
        Ok(true)
    }

    pub(super) fn resource(&self) -> Resource<'_> {
        match self.path.as_str() {
            "/login" | "/login/" => Resource::Login,
            "/.well-known/core" => Resource::Links,
            "/ps" | "/ps/" => Resource::Topics,
            path => path.strip_prefix("/ps/").map_or(Resource::Unknown, Resource::Topic),
        }
    }

    /// The payload of a request that has no further blocks.
    pub(super) fn whole_payload(&self) -> Payload {
        Payload { body: Bytes::copy_from_slice(self.payload), format: self.format }
    }

    pub(super) fn path(&self) -> &str {
        &self.path
    }
}

impl<'a> Query<'a> {
    fn read(&mut self, parameter: &'a str) -> Result<(), Refusal> {
        let (name, value) = parameter.split_once('=').unwrap_or((parameter, ""));
        let invalid =
            |expected| RefusalKind::BadRequest.because(format!("{name} is {:?}; expected {expected}", shown(value)));
        match name {
            "" => {}
            "t" => self.token = Some(value),
            "id" => self.client_id = Some(value).filter(|id| !id.is_empty()),
            "event" => self.event = Some(value),
            "expiry" => {
                let seconds = value.parse::<u64>().ok().filter(|seconds| *seconds > 0);
                let seconds = seconds.ok_or_else(|| invalid("a number of seconds above 0"))?;
                self.expiry = Some(seconds.try_into().unwrap_or(u32::MAX));
            }
            "retain" => {
                let is_one_of = |words: &[&str]| words.iter().any(|word| word.eq_ignore_ascii_case(value));
                self.retain = is_one_of(&["", "1", "true"]);
                if !self.retain && !is_one_of(&["0", "false"]) {
                    return Err(invalid("1 or 0"));
                }
            }
            _ => self.unknown = Some(name),
        }
        Ok(())
    }
}

/// Checks the topic of a GET.
pub(super) fn filter_of(topic: &str) -> Result<Filter, Refusal> {
    check_length(topic)?;
    Filter::new(topic).map_err(|error| RefusalKind::BadRequest.because(format!("{:?}: {error}", shown(topic))))
}

pub(super) fn check_length(topic: &str) -> Result<(), Refusal> {
    if topic.len() > TOPIC_BYTES_MAX || tickwire_broker::has_too_many_levels(topic) {
        let levels = tickwire_broker::LEVELS_MAX;
        return Err(
            RefusalKind::BadRequest.because(format!("a topic has at most {TOPIC_BYTES_MAX} bytes and {levels} levels"))
        );
    }
    Ok(())
}
