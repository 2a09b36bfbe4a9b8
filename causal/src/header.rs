//! The header that carries a record's causes.

use thiserror::Error;

use crate::error::CausesError;
use crate::view::CausesView;

/// The name of the causes header. It is case-sensitive.
pub const HEADER: &str = "parsley.causes";

/// The prefix that an application's own headers must not have.
const RESERVED_PREFIX: &str = "parsley.";

/// Returns true if an application must not use this name for a header of its own.
pub fn is_reserved(name: impl AsRef<[u8]>) -> bool {
    name.as_ref().starts_with(RESERVED_PREFIX.as_bytes())
}

/// The error for an application header whose name starts with `parsley.`.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error(
    "the record has a header `{name}`, and names that begin with `{RESERVED_PREFIX}` are reserved: leave it out"
)]
#[non_exhaustive]
pub struct ReservedHeader {
    /// The name. Bytes that are not UTF-8 are replaced by U+FFFD.
    pub name: String,
}

/// Checks that none of an application's header names is reserved.
///
/// # Errors
/// If a name is reserved. The error contains the first such name.
pub(crate) fn check_names<N: AsRef<[u8]>>(
    names: impl IntoIterator<Item = N>,
) -> Result<(), ReservedHeader> {
    match names.into_iter().find(|name| is_reserved(name)) {
        None => Ok(()),
        Some(name) => Err(ReservedHeader {
            name: String::from_utf8_lossy(name.as_ref()).into_owned(),
        }),
    }
}

/// Finds and reads the causes among a record's headers, given as names and values. Returns `None` if there is no such
/// header: then the record has no causes.
///
/// # Errors
/// If the header can't be decoded, or if there is more than one. Never treat that as having no causes.
pub fn find_causes<'a, I, N>(headers: I) -> Result<Option<CausesView<'a>>, CausesError>
where
    I: IntoIterator<Item = (N, Option<&'a [u8]>)>,
    N: AsRef<[u8]>,
{
    find_value(headers)?.map(CausesView::parse).transpose()
}

/// Finds the value of the header [`HEADER`] without parsing it. Returns `None` if there is no such header.
///
/// # Errors
/// If the header has no value, or if there is more than one.
pub fn find_value<'a, I, N>(headers: I) -> HeaderValue<'a>
where
    I: IntoIterator<Item = (N, Option<&'a [u8]>)>,
    N: AsRef<[u8]>,
{
    let mut values = headers
        .into_iter()
        .filter(|(name, _)| name.as_ref() == HEADER.as_bytes())
        .map(|(_, value)| value);
    let Some(value) = values.next() else {
        return Ok(None);
    };
    if values.next().is_some() {
        return Err(CausesError::DuplicateHeader);
    }
    value.ok_or(CausesError::NullValue).map(Some)
}

/// The value of a record's [`HEADER`], if present, or the error from looking it up.
pub type HeaderValue<'a> = Result<Option<&'a [u8]>, CausesError>;
