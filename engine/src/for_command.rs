//! Rules that the `keyway` command shares with the library, so that each exists once. Not under semver.

pub use crate::units::durations::{duration, span, timeout};
pub use crate::units::numbers::{count, number, rate};
use crate::{BuildError, Keyway, Rate, StartError};

/// Returns the name that a misspelt one means.
pub fn nearest<'n>(wanted: &str, names: impl Iterator<Item = &'n str>) -> Option<&'n str> {
    crate::nearest::nearest(wanted, names, str::to_owned)
}

/// Returns true if this value of a client property is no secret.
pub fn is_harmless(property: &str, value: &str) -> bool {
    crate::kafka::is_harmless(property, value)
}

/// Checks that an engine would take this rate.
pub fn check_rate(rate: Rate) -> Result<(), BuildError> {
    rate.check("rate")
}

/// Checks the client properties as [`Keyway::start`] does, without reaching a broker.
pub fn check_clients(keyway: &Keyway) -> Result<(), StartError> {
    crate::engine::check_clients(&keyway.settings)
}
