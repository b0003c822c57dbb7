//! A message of a burst.

use std::{sync::Arc, time::Instant};

use tickwire_pubsub::{Broadcast, Class, Stamp, UpdateBatch};

/// The batches of a turn.
pub(super) type Batches = [Arc<UpdateBatch>];

#[derive(Clone)]
pub(crate) enum Message {
    Single(Arc<Broadcast>),
    /// An update in a batch of this turn. All workers share a batch, so its references are counted only once.
    Batched {
        batch: usize,
        index: usize,
    },
}

impl From<Arc<Broadcast>> for Message {
    fn from(message: Arc<Broadcast>) -> Self {
        Self::Single(message)
    }
}

impl Message {
    pub(super) fn single(&self) -> Option<&Broadcast> {
        match self {
            Self::Single(message) => Some(message),
            Self::Batched { .. } => None,
        }
    }

    pub(super) fn is_lossless(&self) -> bool {
        self.single().is_some_and(|message| message.class == Class::Lossless)
    }

    /// This copies an update of a batch.
    pub(super) fn broadcast<'a>(&'a self, batches: &'a Batches) -> &'a Arc<Broadcast> {
        match self {
            Self::Single(message) => message,
            Self::Batched { batch, index } => batches[*batch].broadcast(*index),
        }
    }

    /// The frame that its batch has.
    pub(super) fn frame<'a>(&self, batches: &'a Batches) -> Option<&'a [u8]> {
        match self {
            Self::Single(_) => None,
            Self::Batched { batch, index } => Some(batches[*batch].frame(*index)),
        }
    }

    pub(super) fn stamp(&self, batches: &Batches) -> Option<Stamp> {
        match self {
            Self::Single(message) => message.stamp,
            Self::Batched { batch, index } => Some(batches[*batch].stamp(*index)),
        }
    }

    pub(super) fn accepted_at(&self, batches: &Batches) -> Instant {
        match self {
            Self::Single(message) => message.accepted_at,
            Self::Batched { batch, .. } => batches[*batch].accepted_at(),
        }
    }
}
