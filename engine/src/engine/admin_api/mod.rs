//! The admin API, which the library and the command share. The application provides the server.
//!
//! ```text
//!   request --> host, origin, token --+-- POST --> `actions`, or a logged rejection
//!                                     '-- else --> the status, with error texts only for an operator
//! ```

mod actions;
mod hosts;
mod parameters;
mod rejections;
mod request;
mod token;

use std::time::Duration;

use self::actions::Actions;
pub use self::actions::{AdminHooks, set_limits};
pub use self::hosts::{Hosts, host_name};
use self::rejections::RejectionLog;
pub use self::request::AdminRequest;
pub use self::token::Token;
use super::Engine;
use crate::base::debug_text::debug_as_display;
use crate::base::setting_names::Setting;
use crate::status::http::{Answer, ErrorTexts};

/// The token and the host names that guard the admin endpoints of [`Engine::answer_admin`]. Create one for each server.
#[derive(Debug)]
pub struct AdminApi {
    /// `None` in a command that only serves reads.
    token: Option<Token>,
    hosts: Hosts,
    rejections: RejectionLog,
}

/// Why an [`AdminApi`] can't be created.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AdminApiError {
    /// The token could be guessed, or does not fit into a header.
    #[error(
        "a token is one word of at least {} ASCII characters. Make one with: openssl rand -hex 16",
        token::MIN_CHARS
    )]
    BadToken,
    /// The name is a URL or a pattern, or is no host name at all.
    #[error("`allow_host` takes a full host name, such as billing.internal")]
    BadHost,
}

debug_as_display!(AdminApiError);

impl AdminApi {
    /// Accepts the requests that send this token as `Authorization: Bearer TOKEN`, to an IP address or to `localhost`.
    /// Whitespace around the token is ignored, such as a file's last line break.
    ///
    /// # Errors
    /// Unless the token is one word of at least 16 ASCII characters.
    pub fn new(token: &str) -> Result<Self, AdminApiError> {
        Ok(admin_api(Some(Token::new(token)?), Hosts::default()))
    }

    /// Also accepts this name in the header `Host`, with any port. Other names are rejected, to prevent DNS rebinding.
    ///
    /// # Errors
    /// If it is not a full host name, such as `billing.internal`.
    pub fn allow_host(mut self, name: &str) -> Result<Self, AdminApiError> {
        self.hosts
            .add(host_name(name).map_err(|_| AdminApiError::BadHost)?);
        Ok(self)
    }

    /// The token is checked last, so that a cross-site page can't test guesses.
    fn authorize(&self, request: &AdminRequest<'_>) -> Result<(), Answer> {
        let Some(token) = &self.token else {
            return Err(Answer::text(
                403,
                "nothing can be changed here: this member runs without --http-admin TOKENFILE",
            ));
        };
        self.hosts.check(&request.headers)?;
        if hosts::is_from_other_origin(&request.headers) {
            return Err(Answer::text(
                403,
                "cross-origin requests can't change anything",
            ));
        }
        if token.is_in(&request.headers) {
            return Ok(());
        }
        let setting = Setting("AdminApi::new");
        Err(Answer::text(
            401,
            format!(
                "this needs the token of {setting}: curl -H \"Authorization: Bearer $(cat TOKENFILE)\" .."
            ),
        ))
    }
}

/// Returns the admin API of a command. Without a token, it rejects every `POST`.
pub fn admin_api(token: Option<Token>, hosts: Hosts) -> AdminApi {
    AdminApi {
        token,
        hosts,
        rejections: RejectionLog::default(),
    }
}

/// Responds as [`Engine::answer_admin`] does, for a program that stops or tunes more than its engine.
pub fn answer_admin(
    engine: &Engine,
    admin: &AdminApi,
    request: &AdminRequest<'_>,
    hooks: &dyn AdminHooks,
) -> Answer {
    let authorized = admin.authorize(request);
    if request.method != "POST" {
        // Error texts can quote records.
        let errors = if request.is_local || authorized.is_ok() {
            ErrorTexts::Shown
        } else {
            ErrorTexts::Hidden
        };
        return engine.read(request.method, request.target, errors);
    }
    let actions = Actions { engine, hooks };
    match authorized.and_then(|()| actions.execute(request.target, request.body)) {
        Ok(done) => {
            tracing::info!("admin request: {done}");
            Answer::text(200, done)
        }
        Err(rejection) => {
            admin.rejections.log(request.target, &rejection);
            rejection
        }
    }
}

impl Engine {
    /// Responds to an HTTP request like [`answer`](Self::answer), and also to the admin endpoints that the runbook uses:
    /// `POST /retry`, `/give-up`, `/probe`, `/pause`, `/resume`, `/limits` and `/stop`. `docs/monitoring.md` describes them.
    ///
    /// A `POST` needs the token and an allowed host, and so does a status that shows your handlers' errors. Probes and
    /// metrics need neither. An accepted `POST` blocks for at most 3 s, so call this through `spawn_blocking` in async code.
    /// `/stop` [stops](Self::stop) the engine within 10 s.
    ///
    /// ```no_run
    /// use keyway::http::{Request, Response};
    /// use keyway::{AdminApi, Engine};
    ///
    /// fn serve(engine: &Engine, admin: &AdminApi, request: &Request<Vec<u8>>) -> Response<String> {
    ///     engine.answer_admin(admin, request).into()
    /// }
    /// ```
    pub fn answer_admin(
        &self,
        admin: &AdminApi,
        request: &http::Request<impl AsRef<[u8]>>,
    ) -> Answer {
        answer_admin(self, admin, &AdminRequest::of(request), self)
    }
}

impl AdminHooks for Engine {
    fn shut_down(&self, within: Duration) {
        self.stop(within);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: &str = "0123456789abcdef";

    #[test]
    fn token_counts_only_for_a_known_host_and_origin() {
        let admin = AdminApi::new(&format!("{TOKEN}\n")).expect("a token");
        let admin = admin.allow_host("billing.internal").expect("a name");
        let bearer = format!("bearer {TOKEN}");
        for (uri, headers, status) in [
            ("/stop", &[][..], None),
            ("/stop", &[("host", "localhost:9464")], None),
            ("/stop", &[("host", "[::1]:9464")], None),
            ("/stop", &[("host", "Billing.internal.")], None),
            ("/stop", &[("host", "other.example")], Some(403)),
            ("/stop", &[("origin", "http://other.example")], Some(403)),
            // HTTP/2 has the host in the URI.
            ("http://other.example/stop", &[], Some(403)),
            (
                "http://billing.internal/stop",
                &[("origin", "http://billing.internal")],
                None,
            ),
        ] {
            let mut request = http::Request::post(uri).header("authorization", &bearer);
            for (name, value) in headers {
                request = request.header(*name, *value);
            }
            let request = request.body("").expect("a request");
            let rejection = admin.authorize(&AdminRequest::of(&request)).err();
            assert_eq!(rejection.map(|it| it.status), status, "{uri} {headers:?}");
        }
    }

    #[test]
    fn rejects_weak_tokens_and_patterns() {
        for token in ["", "hunter2", "two words of some length"] {
            assert_eq!(AdminApi::new(token).err(), Some(AdminApiError::BadToken));
        }
        for name in ["", "*.internal", "http://billing.internal"] {
            let admin = AdminApi::new(TOKEN).expect("a token");
            assert_eq!(admin.allow_host(name).err(), Some(AdminApiError::BadHost));
        }
    }

    #[test]
    fn debug_hides_the_token() {
        assert!(!format!("{:?}", AdminApi::new(TOKEN)).contains(TOKEN));
    }
}
