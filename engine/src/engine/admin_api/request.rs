//! The parts of an HTTP request that the admin API reads.

use std::borrow::Cow;

use http::header::HOST;
use http::{HeaderMap, HeaderValue};

/// A fully read request. It has no `Debug`, since it holds the token.
pub struct AdminRequest<'r> {
    /// The method.
    pub method: &'r str,
    /// The path with its query.
    pub target: &'r str,
    /// The headers.
    pub headers: Cow<'r, HeaderMap>,
    /// The body.
    pub body: &'r [u8],
    /// True if the server knows that the client is on this host, which may see error texts without the token.
    pub is_local: bool,
}

impl<'r> AdminRequest<'r> {
    /// Borrows a request from a client whose address is unknown.
    pub fn of(request: &'r http::Request<impl AsRef<[u8]>>) -> Self {
        let mut headers = Cow::Borrowed(request.headers());
        // HTTP/2 has the host in the URI, and no header for it.
        if !headers.contains_key(HOST)
            && let Some(authority) = request.uri().authority()
            && let Ok(host) = HeaderValue::from_str(authority.as_str())
        {
            headers.to_mut().insert(HOST, host);
        }
        let target = request.uri().path_and_query();
        Self {
            method: request.method().as_str(),
            target: target.map_or("/", |target| target.as_str()),
            headers,
            body: request.body().as_ref(),
            is_local: false,
        }
    }
}
