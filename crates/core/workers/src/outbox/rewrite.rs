//! Changes the shared frames of some joins before they are written. These joins cost a copy of each message.

use bytes::Bytes;

use crate::socket::ensure_slot;

/// Makes the frame of one client from a shared one.
pub(crate) type Rewrite = Box<dyn Fn(&[u8]) -> Bytes + Send>;

/// The functions by the slots of their joins. Most sockets have none, and need only one word for this.
#[derive(Default)]
pub(super) struct Rewrites(Option<Box<BySlot>>);

#[derive(Default)]
struct BySlot(Vec<Option<Rewrite>>);

impl Rewrites {
    pub(super) fn set(&mut self, slot: u32, rewrite: Rewrite) {
        let slots = &mut self.0.get_or_insert_default().0;
        ensure_slot(slots, slot as usize);
        slots[slot as usize] = Some(rewrite);
    }

    pub(super) fn remove(&mut self, slot: u32) {
        self.0.as_mut().and_then(|slots| slots.0.get_mut(slot as usize)?.take());
    }

    #[inline]
    pub(super) fn get(&self, slot: u32) -> Option<&Rewrite> {
        self.0.as_ref()?.0.get(slot as usize)?.as_ref()
    }
}
