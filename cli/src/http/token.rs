//! The token that a request needs to change something.

use std::path::Path;

use hyper::header::AUTHORIZATION;
use keyway::Answer;
use subtle::ConstantTimeEq;

use super::{Request, hosts, text};
use crate::refusal::Refusal;
use crate::small_file;

/// The fewest characters of a token. Guesses are not slowed down, and 16 random hexadecimal digits are 64 bits.
const FEWEST_CHARS: usize = 16;

/// The secret from the file of `--http-admin`.
pub(crate) struct Token(String);

impl Token {
    /// Reads the token, without the white space around it.
    pub(crate) fn read(path: &Path) -> Result<Self, Refusal> {
        let refused = |fault: String| Refusal::BadInput(format!("--http-admin: {fault}"));
        // The path is not quoted: it may be the token itself, given by mistake.
        let token = small_file::text(path)
            .map_err(|fault| refused(format!("the file with the token {fault}")))?;
        let token = token.trim();
        if token.len() < FEWEST_CHARS || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(refused(format!(
                "a token is one word of at least {FEWEST_CHARS} ASCII characters. Make one with: openssl rand -hex 16 > {}",
                path.display()
            )));
        }
        Ok(Self(token.to_owned()))
    }

    /// Returns the value of the header `Authorization`, for a client.
    pub(crate) fn authorization(&self) -> String {
        format!("Bearer {}", self.0)
    }

    /// Checks that a request may change something. The token comes last, so that no foreign page can test one.
    pub(crate) fn admit(&self, request: &Request) -> Result<(), Answer> {
        if !request.is_for_known_host {
            return Err(text(403, hosts::UNKNOWN));
        }
        if hosts::is_from_other_origin(&request.headers) {
            return Err(text(403, "a page of another origin can't change anything"));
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

    /// Only a server that listens on all networks lets such a request get this far, and tests listen on loopback.
    #[test]
    fn the_token_does_not_count_under_an_unknown_name() {
        for is_for_known_host in [true, false] {
            let request = Request {
                method: "POST".to_owned(),
                target: "/stop".to_owned(),
                body: Vec::new(),
                headers: [(AUTHORIZATION, HeaderValue::from_static("bearer t"))]
                    .into_iter()
                    .collect(),
                is_for_known_host,
            };
            assert_eq!(
                Token("t".to_owned()).admit(&request).is_ok(),
                is_for_known_host
            );
        }
    }
}
