//! The bearer token that authorizes admin requests.

use std::fmt;

use http::HeaderMap;
use http::header::AUTHORIZATION;
use subtle::ConstantTimeEq;

use super::AdminApiError;

/// Min length of a token. Guesses are not rate limited, and 16 random hex digits are 64 bits.
pub(super) const MIN_CHARS: usize = 16;

/// The secret of an admin API.
pub struct Token(String);

impl Token {
    /// Checks the token, and trims surrounding whitespace.
    pub fn new(text: &str) -> Result<Self, AdminApiError> {
        let token = text.trim();
        if token.len() < MIN_CHARS || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(AdminApiError::BadToken);
        }
        Ok(Self(token.to_owned()))
    }

    /// Returns the value of the header `Authorization`, for a client.
    pub fn authorization(&self) -> String {
        format!("Bearer {}", self.0)
    }

    /// Returns true if a request with these headers has the token.
    pub(super) fn is_in(&self, headers: &HeaderMap) -> bool {
        bearer(headers).is_some_and(|token| bool::from(token.as_bytes().ct_eq(self.0.as_bytes())))
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(..)")
    }
}

fn bearer(headers: &HeaderMap) -> Option<&str> {
    let value = headers.get(AUTHORIZATION)?.to_str().ok()?;
    let (scheme, token) = value.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}
