//! The traces of single messages, in the terms of W3C's Trace Context. Without a [`Tracer`], no message has a trace.

use std::{fmt, time::Instant};

use crate::Topic;

/// A trace, and the span in it that has caused a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TraceContext {
    /// The id of the trace.
    pub trace: [u8; 16],
    /// The id of the span.
    pub span: [u8; 8],
}

/// A worker has passed a message on to the sockets of its topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TracedDelivery {
    /// What has caused the message.
    pub cause: TraceContext,
    /// The topic.
    pub topic: Topic,
    /// When the message was accepted, by the clock of this node.
    pub accepted_at: Instant,
    /// The number of sockets.
    pub sockets: usize,
}

/// Records traces.
pub trait Tracer: fmt::Debug + Send + Sync {
    /// Called by the thread of the worker, so it must not wait.
    fn delivered(&self, delivery: TracedDelivery);
}

impl TraceContext {
    const BYTES: usize = 24;

    /// Both ids.
    #[must_use]
    pub fn to_bytes(self) -> Vec<u8> {
        [&self.trace[..], &self.span].concat()
    }

    /// `None` if these are not both ids.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (trace, span) = bytes.split_at_checked(Self::BYTES - 8)?;
        Some(Self { trace: trace.try_into().ok()?, span: span.try_into().ok()? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn context_round_trips() {
        let context = TraceContext { trace: [1; 16], span: [2; 8] };
        let bytes = context.to_bytes();
        assert_eq!((bytes.len(), TraceContext::from_bytes(&bytes)), (TraceContext::BYTES, Some(context)));
        for wrong in [&bytes[..23], &[], &[bytes.as_slice(), &[0]].concat()] {
            assert_eq!(TraceContext::from_bytes(wrong), None);
        }
    }
}
