//! The bearer token that authorizes admin requests.

use std::path::Path;

use hyper::header::AUTHORIZATION;
use keyway::Answer;
use subtle::ConstantTimeEq;

use super::{Request, hosts, text};
use crate::output::error::CliError;
use crate::parse::text_file;

/// Min length of a token. Guesses are not rate limited, and 16 random hex digits are 64 bits.
const MIN_CHARS: usize = 16;

/// The secret from the file of `--http-admin`.
pub(crate) struct Token(String);

impl Token {
    /// Reads the token and trims surrounding whitespace.
    pub(crate) fn read(path: &Path) -> Result<Self, CliError> {
        let to_error = |error: String| CliError::BadInput(format!("--http-admin: {error}"));
        // The path is not quoted: it may be the token itself, given by mistake.
        let token = text_file::text(path)
            .map_err(|error| to_error(format!("the file with the token {error}")))?;
        let token = token.trim();
        if token.len() < MIN_CHARS || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(to_error(format!(
                "a token is one word of at least {MIN_CHARS} ASCII characters. Make one with: openssl rand -hex 16 > {}",
                path.display()
            )));
        }
        Ok(Self(token.to_owned()))
    }

    /// Returns the value of the header `Authorization`, for a client.
    pub(crate) fn authorization(&self) -> String {
        format!("Bearer {}", self.0)
    }

    /// Authorizes an admin request. The token is checked last, so that a cross-site page can't test guesses.
    pub(crate) fn authorize(&self, request: &Request) -> Result<(), Answer> {
        if !request.is_for_known_host {
            return Err(text(403, hosts::UNKNOWN_HOST));
        }
        if hosts::is_from_other_origin(&request.headers) {
            return Err(text(403, "cross-origin requests can't change anything"));
        }
        match bearer(request) {
            Some(token) if bool::from(token.as_bytes().ct_eq(self.0.as_bytes())) => Ok(()),
            _ => Err(text(
                401,
                "this needs the token of --http-admin: curl -H \"Authorization: Bearer $(cat TOKENFILE)\" ..",
            )),
        }
    }
}

fn bearer(request: &Request) -> Option<&str> {
    let value = request.headers.get(AUTHORIZATION)?.to_str().ok()?;
    let (scheme, token) = value.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

#[cfg(test)]
mod tests {
    use hyper::header::HeaderValue;

    use super::*;

    /// This is a unit test because a request with an unknown `Host` only reaches the token check if the server listens
    /// on all interfaces, and integration tests listen on loopback.
    #[test]
    fn token_is_rejected_for_unknown_host() {
        for is_for_known_host in [true, false] {
            let request = Request {
                method: "POST".to_owned(),
                target: "/stop".to_owned(),
                body: Vec::new(),
                headers: [(AUTHORIZATION, HeaderValue::from_static("bearer t"))]
                    .into_iter()
                    .collect(),
                is_for_known_host,
                peer: [192, 0, 2, 7].into(),
            };
            assert_eq!(
                Token("t".to_owned()).authorize(&request).is_ok(),
                is_for_known_host
            );
        }
    }
}
