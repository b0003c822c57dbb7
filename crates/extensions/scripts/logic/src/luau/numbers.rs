//! Whole numbers that a float would change, such as ids of 19 digits.

use hashbrown::HashMap;
use mlua::Error;

use super::decimal::EXACT_MAX;

/// The digits of [`EXACT_MAX`].
const LARGE_DIGITS_MIN: usize = 16;

/// Whether a value of JSON is a whole number beyond 2^53.
pub(super) fn is_large(json: &str) -> bool {
    if json.len() < LARGE_DIGITS_MIN {
        return false;
    }
    let digits = json.trim_start_matches('-');
    digits.bytes().all(|digit| digit.is_ascii_digit())
        && digits.parse::<u64>().ok().is_none_or(|whole| whole > EXACT_MAX)
}

/// The digits of the large numbers that a call received as floats, by the bits of the float. `None` if several numbers
/// round to the same float.
#[derive(Default)]
pub(super) struct RoundedNumbers(HashMap<u64, Option<Box<str>>>);

impl RoundedNumbers {
    pub(super) fn add(&mut self, float: f64, digits: &str) {
        self.0.entry(float.to_bits()).or_insert_with(|| Some(digits.into())).take_if(|known| **known != *digits);
    }

    /// The digits that a float came from.
    pub(super) fn digits_of(&self, float: f64) -> mlua::Result<Option<&str>> {
        match self.0.get(&float.to_bits()) {
            None => Ok(None),
            Some(Some(digits)) => Ok(Some(digits)),
            Some(None) => Err(Error::runtime(format!(
                "the float {float:e} stands for several numbers of the call; set large_numbers = \"decimal\""
            ))),
        }
    }
}
