//! Keeps web pages of other sites out.
//!
//! A page can make a browser send requests here in two ways. If it names this server, the browser names the page in
//! `Origin`. If it lets its own name resolve to this server (DNS rebinding), that name is in `Host`.

use std::net::IpAddr;

use hyper::HeaderMap;
use hyper::header::{HOST, ORIGIN};
use hyper::http::uri::Authority;

/// The refusal of a request for another host.
pub(super) const UNKNOWN: &str = "this server does not know the name in the header Host: use its IP address or \
    localhost, or add the name with --http-host";

/// The names of this server.
pub(super) struct Hosts {
    names: Vec<String>,
    listens_on: IpAddr,
}

impl Hosts {
    pub(super) fn new(listens_on: IpAddr, names: &[String]) -> Self {
        let mut names = names.to_vec();
        names.push("localhost".to_owned());
        names.extend(own_name());
        Self { names, listens_on }
    }

    /// Returns true if only this machine may read. Otherwise scrapers come under names that nobody has told us.
    pub(super) fn is_private(&self) -> bool {
        self.listens_on.is_loopback()
    }

    /// Returns true unless the request names a foreign host. Browsers always name one; some health checks don't.
    pub(super) fn knows(&self, headers: &HeaderMap) -> bool {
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

/// Returns true if a browser has sent the request for a page that is not from this server.
pub(super) fn is_from_other_origin(headers: &HeaderMap) -> bool {
    let host = headers.get(HOST).and_then(|host| host.to_str().ok());
    !headers.get_all(ORIGIN).iter().all(|origin| {
        let origin = origin.to_str().ok().and_then(|url| url.split_once("://"));
        let both = origin.zip(host);
        both.is_some_and(|((_, origin), host)| origin.eq_ignore_ascii_case(host))
    })
}

/// Reads the name of a host, and drops its port.
pub(crate) fn host_name(text: &str) -> Result<String, String> {
    match text.trim().parse::<Authority>() {
        Ok(name) if !text.contains(['@', '*']) => Ok(name.host().trim_end_matches('.').to_owned()),
        _ => Err("the whole name of a host, such as billing.internal".to_owned()),
    }
}

/// Returns the name of this machine. In Kubernetes that is the pod's.
pub(crate) fn own_name() -> Option<String> {
    let system = rustix::system::uname();
    let name = system.nodename().to_str().ok()?;
    (!name.is_empty()).then(|| name.to_owned())
}
