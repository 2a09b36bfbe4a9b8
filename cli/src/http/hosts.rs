//! Protection against cross-site requests and DNS rebinding.
//!
//! A web page can make a browser send requests here in two ways. If the page addresses this server directly, the
//! browser puts the page's origin in `Origin`. If the page's own name resolves to this server (DNS rebinding), that
//! name is in `Host`.

use std::net::IpAddr;

use hyper::HeaderMap;
use hyper::header::{HOST, ORIGIN};
use hyper::http::uri::Authority;

use super::address::ListenAddress;

/// The error for a request with an unknown `Host`.
pub(super) const UNKNOWN_HOST: &str = "this server does not know the name in the header Host: use its IP address or \
    localhost, or add the name with --http-host";

/// The allowed host names of this server.
pub(super) struct Hosts {
    names: Vec<String>,
    listens_on: ListenAddress,
}

impl Hosts {
    pub(super) fn new(listens_on: ListenAddress, names: &[String]) -> Self {
        let mut names = names.to_vec();
        names.push("localhost".to_owned());
        names.extend(local_host_name());
        Self { names, listens_on }
    }

    /// Returns true if the server listens on loopback only. Otherwise scrapers may use host names that we don't know.
    pub(super) fn is_loopback_only(&self) -> bool {
        self.listens_on.is_loopback()
    }

    /// Returns true unless the request's `Host` is unknown. Browsers always send one; some health checks don't.
    pub(super) fn allows(&self, headers: &HeaderMap) -> bool {
        headers.get_all(HOST).iter().all(|host| {
            let name = host.to_str().ok().and_then(|host| host_name(host).ok());
            name.is_some_and(|name| {
                let mut names = self.names.iter();
                name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
                    || names.any(|known| known.eq_ignore_ascii_case(&name))
            })
        })
    }
}

/// Returns true if the request is a browser's cross-origin request.
pub(super) fn is_from_other_origin(headers: &HeaderMap) -> bool {
    let host = headers.get(HOST).and_then(|host| host.to_str().ok());
    !headers.get_all(ORIGIN).iter().all(|origin| {
        let origin = origin.to_str().ok().and_then(|url| url.split_once("://"));
        let both = origin.zip(host);
        both.is_some_and(|((_, origin), host)| origin.eq_ignore_ascii_case(host))
    })
}

/// Parses a host name and drops its port.
pub(crate) fn host_name(text: &str) -> Result<String, String> {
    match text.trim().parse::<Authority>() {
        Ok(name) if !text.contains(['@', '*']) => Ok(name.host().trim_end_matches('.').to_owned()),
        _ => Err("a full host name, such as billing.internal".to_owned()),
    }
}

/// Returns this machine's host name, which in Kubernetes is the pod name.
pub(crate) fn local_host_name() -> Option<String> {
    let system = rustix::system::uname();
    let name = system.nodename().to_str().ok()?;
    (!name.is_empty()).then(|| name.to_owned())
}
