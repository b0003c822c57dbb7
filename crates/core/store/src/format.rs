//! The version of the format in which a back end stores its data.

use std::borrow::Cow;

use crate::StoreError;

/// Each back end has numbers of its own. The data names its versions, so that an older program can say what it needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FormatVersions {
    pub(crate) format: u32,
    /// The oldest format whose readers understand the data.
    pub(crate) oldest_reader: u32,
    /// The oldest version of Tickwire that knows that format.
    pub(crate) oldest_version: Cow<'static, str>,
}

impl FormatVersions {
    /// Fails if a program that writes `known` cannot read data of this format.
    pub(crate) fn check(&self, known: &Self, place: &str) -> Result<(), StoreError> {
        if self.oldest_reader <= known.format {
            return Ok(());
        }
        let oldest_version = Some(self.oldest_version.clone().into_owned());
        Err(StoreError::NewerFormat {
            place: place.to_owned(),
            format: self.format,
            oldest_version,
            known: known.format,
        })
    }
}
