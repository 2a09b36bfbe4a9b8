//! Protection against cross-site requests and DNS rebinding.
//!
//! A web page can make a browser send requests here in two ways. If the page addresses this server directly, the
//! browser puts the page's origin in `Origin`. If the page's own name resolves to this server (DNS rebinding), that
//! name is in `Host`.

use std::net::IpAddr;

use http::HeaderMap;
use http::header::{HOST, ORIGIN};
use http::uri::Authority;

use crate::base::setting_names::Setting;
use crate::status::http::Answer;

/// The allowed host names of a server, besides IP addresses and `localhost`.
#[derive(Clone, Debug, Default)]
pub struct Hosts(Vec<String>);

impl Hosts {
    /// Allows a name that [`host_name`] has returned.
    pub fn add(&mut self, name: String) {
        self.0.push(name);
    }

    /// Rejects a request whose `Host` is unknown. Browsers always send one; some health checks don't.
    pub fn check(&self, headers: &HeaderMap) -> Result<(), Answer> {
        let is_allowed = headers.get_all(HOST).iter().all(|host| {
            let name = host.to_str().ok().and_then(|host| host_name(host).ok());
            name.is_some_and(|name| self.allows(&name))
        });
        if is_allowed {
            return Ok(());
        }
        let setting = Setting("AdminApi::allow_host");
        Err(Answer::text(
            403,
            format!(
                "this server does not know the name in the header Host: use its IP address or localhost, or add the name with {setting}"
            ),
        ))
    }

    fn allows(&self, name: &str) -> bool {
        name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
            || name.eq_ignore_ascii_case("localhost")
            || self.0.iter().any(|known| known.eq_ignore_ascii_case(name))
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
pub fn host_name(text: &str) -> Result<String, String> {
    match text.trim().parse::<Authority>() {
        Ok(name) if !text.contains(['@', '*']) => Ok(name.host().trim_end_matches('.').to_owned()),
        _ => Err("a full host name, such as billing.internal".to_owned()),
    }
}
