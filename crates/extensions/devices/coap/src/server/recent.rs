//! A table that forgets its entries after the lifetime of an exchange, or earlier if there are too many.

use hashbrown::HashMap;

/// `EXCHANGE_LIFETIME` of RFC 7252: a message can arrive for so long, and its id is not used again before.
pub(super) const LIFETIME_MS: u64 = 247_000;

/// Values by the digests of their keys, in two generations. When a new generation begins, the older one is forgotten.
#[derive(Debug)]
pub(super) struct Recent<V> {
    young: HashMap<u64, Dated<V>>,
    old: HashMap<u64, Dated<V>>,
    young_since: u64,
    generation_max: usize,
    /// The entries that were forgotten before their time, since the last sweep.
    forgotten: usize,
}

#[derive(Debug)]
struct Dated<V> {
    value: V,
    /// The second in which it was set.
    set_at: u32,
}

fn second_of(now: u64) -> u32 {
    u32::try_from(now / 1_000).unwrap_or(u32::MAX)
}

impl<V> Dated<V> {
    fn is_alive(&self, now: u64) -> bool {
        second_of(now.saturating_sub(LIFETIME_MS)) <= self.set_at
    }
}

impl<V> Recent<V> {
    pub(super) fn new(generation_max: usize) -> Self {
        Self { young: HashMap::new(), old: HashMap::new(), young_since: 0, generation_max, forgotten: 0 }
    }

    pub(super) fn get(&self, digest: u64, now: u64) -> Option<&V> {
        let entry = self.young.get(&digest).or_else(|| self.old.get(&digest))?;
        entry.is_alive(now).then_some(&entry.value)
    }

    /// A value, whose lifetime begins again.
    pub(super) fn renew(&mut self, digest: u64, now: u64) -> Option<&mut V> {
        if !self.young.contains_key(&digest) {
            let entry = self.old.remove(&digest).filter(|entry| entry.is_alive(now))?;
            return Some(self.insert(digest, entry.value, now));
        }
        let entry = self.young.get_mut(&digest).filter(|entry| entry.is_alive(now))?;
        entry.set_at = second_of(now);
        Some(&mut entry.value)
    }

    pub(super) fn insert(&mut self, digest: u64, value: V, now: u64) -> &mut V {
        if self.young.len() >= self.generation_max {
            // The newest entries of the older generation were set when the younger one began.
            if now < self.young_since + LIFETIME_MS {
                self.forgotten += self.old.len();
            }
            self.old.clear();
            std::mem::swap(&mut self.old, &mut self.young);
            self.young_since = now;
        }
        &mut self.young.entry(digest).insert(Dated { value, set_at: second_of(now) }).into_mut().value
    }

    /// Frees the memory of old entries. Returns how many entries were forgotten before their time.
    pub(super) fn sweep(&mut self, now: u64) -> usize {
        if now > self.young_since + LIFETIME_MS {
            self.old = std::mem::take(&mut self.young);
            self.young_since = now;
        }
        std::mem::take(&mut self.forgotten)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entry_lives_for_one_lifetime_after_its_last_use() {
        let mut recent = Recent::new(10);
        recent.insert(1, "once", 200_000);
        recent.insert(2, "renewed", 200_000);
        recent.sweep(250_000);
        assert!(recent.renew(2, 400_000).is_some());
        assert_eq!((recent.get(1, 447_000), recent.get(1, 449_000)), (Some(&"once"), None));
        recent.sweep(500_000);
        assert_eq!(recent.get(2, 640_000), Some(&"renewed"));
    }

    #[test]
    fn full_table_forgets_and_counts_the_oldest() {
        let mut recent = Recent::new(10);
        for digest in 0..35 {
            recent.insert(digest, (), 1);
        }
        assert_eq!(
            (0..35).filter(|digest| recent.get(*digest, 1).is_some()).collect::<Vec<_>>(),
            Vec::from_iter(20..35)
        );
        assert_eq!(recent.sweep(1), 20);
    }
}
