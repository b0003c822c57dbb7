//! The named fields of a profile, of which a node reads only those that its operator has declared.

use tickwire_quotes::{DayFigure, FieldNames, SignedSymbols};

use super::{Profile, ProfileError, rule::Rule};

impl Profile {
    /// Checks the names, and lets the rules read them like their other fields.
    pub(super) fn settle_named(&mut self) -> Result<(), String> {
        let mut names: Vec<_> = self.read.iter().flat_map(|rule| rule.named.keys().cloned()).collect();
        names.sort_unstable();
        names.dedup();
        names.retain(|name| DayFigure::named(name).is_none());
        self.field_names = FieldNames::new(&names).map_err(|problem| format!("named: {problem}"))?;

        for rule in &mut self.read.0 {
            rule.fields.extend(rule.named.clone());
        }
        Ok(())
    }

    /// Reads zero and negative prices for these symbols.
    #[must_use]
    pub fn with_signed(mut self, signed: SignedSymbols) -> Self {
        self.field_names = self.field_names.with_signed(signed);
        self
    }

    /// Keeps the named fields that a node reads, and the rules that these need. Takes its signed symbols too.
    ///
    /// # Errors
    /// If a profile from a file has another field. Its author wants that field, whereas a built-in profile has all that
    /// its venue offers.
    pub fn with_fields(mut self, read: &FieldNames) -> Result<Self, ProfileError> {
        for rule in &mut self.read.0 {
            for (name, _) in rule.named.extract_if(.., |name, _| !read.contains(name)) {
                if !self.is_built_in {
                    let cure = FieldNames::how_to_enable(&name);
                    return Err(ProfileError(format!("[[read]] {}: {name} is not read; {cure}", rule.name)));
                }
                rule.fields.remove(&name);
            }
        }

        // The rules of a group share their requests, so they stay or go together.
        let used: Vec<_> =
            self.read.iter().filter(|rule| !rule.named.is_empty() && !rule.has_prices()).cloned().collect();
        let is_needed = |rule: &Rule| rule.has_prices() || used.iter().any(|other| other.group() == rule.group());
        let unneeded = self.read.0.extract_if(.., |rule| !is_needed(rule));
        self.ignore.0.extend(unneeded.map(|rule| rule.when));
        self.field_names = self.field_names.with_signed(read.signed().clone());
        Ok(self)
    }
}
