//! Converts an [`Answer`] into the response type of axum, hyper and other servers.

use http::header::{self, HeaderName, HeaderValue};
use http::{Response, StatusCode};

use super::Answer;

/// Headers on every response. The CSP lets the page run its own script and call its own server, and nothing else.
const COMMON_HEADERS: [(HeaderName, &str); 3] = [
    (header::CACHE_CONTROL, "no-store"),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (
        header::CONTENT_SECURITY_POLICY,
        "default-src 'none'; script-src 'unsafe-inline'; style-src 'unsafe-inline'; img-src data:; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    ),
];

/// Adds the headers that prevent caching and framing, and restrict the page to its own server.
impl From<Answer> for Response<String> {
    fn from(answer: Answer) -> Self {
        let status =
            StatusCode::from_u16(answer.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let mut response = Self::new(answer.body);
        *response.status_mut() = status;
        let challenge = (header::WWW_AUTHENTICATE, "Bearer");
        let headers = COMMON_HEADERS
            .into_iter()
            .chain([(header::CONTENT_TYPE, answer.content_type)])
            .chain((status == StatusCode::UNAUTHORIZED).then_some(challenge))
            .filter_map(|(name, value)| Some((name, HeaderValue::from_str(value).ok()?)));
        response.headers_mut().extend(headers);
        response
    }
}
