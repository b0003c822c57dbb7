//! The newest value of each declared field.

use smol_str::SmolStr;
use tickwire_quotes::FieldNames;

use super::Summary;
use crate::Decimal;

/// Twice what an operator can declare, because nodes can have different settings for a while.
const FIELDS_MAX: usize = 64;

/// When a publisher has stated a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct StatedAt {
    /// The event time, if the publisher has sent one.
    pub(crate) ts: Option<i64>,
    pub(crate) accepted_us: i64,
}

impl StatedAt {
    /// Refuses a statement from before this one. The error has the time of this one.
    pub(super) fn check_successor(self, next: Self) -> Result<(), i64> {
        match self.ts.zip(next.ts) {
            Some((own, next)) if next < own => Err(own),
            _ => Ok(()),
        }
    }

    /// Orders the statements that different owners have accepted.
    pub(super) fn is_after(self, other: Self) -> bool {
        match self.ts.zip(other.ts) {
            Some((own, others)) if own != others => own > others,
            _ => self.accepted_us > other.accepted_us,
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct FieldValues(pub(super) Vec<Field>);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Field {
    pub(super) name: SmolStr,
    /// A cleared field stays, so that no older replica brings its value back.
    pub(super) value: Option<Decimal>,
    pub(super) at: StatedAt,
}

impl FieldValues {
    pub(super) fn set(&mut self, name: &SmolStr, value: Option<Decimal>, at: StatedAt) -> Result<(), i64> {
        if let Some(known) = self.0.iter_mut().find(|known| known.name == *name) {
            known.at.check_successor(at)?;
            known.value = value;
            known.at = at;
            return Ok(());
        }

        if self.0.len() >= FIELDS_MAX {
            self.0.sort_by_key(|field| std::cmp::Reverse(field.at.accepted_us));
            self.0.pop();
        }
        self.0.reserve_exact(1);
        self.0.push(Field { name: name.clone(), value, at });
        Ok(())
    }

    /// Takes the later value of each field.
    pub(super) fn merge(&mut self, other: Self) {
        for field in other.0 {
            match self.0.iter_mut().find(|known| known.name == field.name) {
                Some(known) if field.at.is_after(known.at) => *known = field,
                Some(_) => {}
                None => drop(self.set(&field.name, field.value, field.at)),
            }
        }
    }
}

impl Summary {
    /// The declared fields that have a value.
    pub(crate) fn fields(&self, names: &FieldNames) -> Vec<(SmolStr, Decimal)> {
        let declared = self.fields.0.iter().filter(|field| names.contains(&field.name));
        declared.filter_map(|field| Some((field.name.clone(), field.value?))).collect()
    }
}
