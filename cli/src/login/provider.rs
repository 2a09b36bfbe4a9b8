//! One token for all clients of the process. `group serve` has a client for each group, and identity providers limit
//! and bill token requests.

use std::sync::Arc;

use jiff::Timestamp;
use keyway::OauthToken;
use tokio::sync::Mutex;

use super::source::Source;
use super::token;

/// How long a failure is returned to other clients before the source is asked again.
const FAILURE_TTL_MILLIS: i64 = 1_000;

pub(super) struct Provider {
    source: Source,
    extensions: Vec<(String, String)>,
    /// Locked during a fetch, so that clients share it.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    token: Option<OauthToken>,
    error: Option<String>,
    /// When the source is asked again, in Unix milliseconds.
    refresh_at: i64,
}

fn now() -> i64 {
    Timestamp::now().as_millisecond()
}

impl Provider {
    pub(super) fn new(source: Source, extensions: Vec<(String, String)>) -> Self {
        Self {
            source,
            extensions,
            state: Mutex::default(),
        }
    }

    /// Returns a token. While the source fails, that is the previous one until it expires.
    pub(super) async fn token(self: Arc<Self>) -> Result<OauthToken, String> {
        let mut state = self.state.lock().await;
        if now() >= state.refresh_at {
            match self
                .source
                .fetch()
                .await
                .and_then(|text| token::parse(&text, now()))
            {
                Ok(token) => state.renew(OauthToken {
                    extensions: self.extensions.clone(),
                    ..token
                }),
                Err(error) => state.fail(format!("{}: {error}", self.source)),
            }
        }
        let token = state.valid_token().cloned();
        token.ok_or_else(|| {
            state
                .error
                .clone()
                .unwrap_or_else(|| format!("{}: its token has expired", self.source))
        })
    }
}

impl State {
    fn valid_token(&self) -> Option<&OauthToken> {
        self.token
            .as_ref()
            .filter(|token| token.lifetime_ms > now())
    }

    fn renew(&mut self, token: OauthToken) {
        if self
            .token
            .as_ref()
            .is_some_and(|old| old.principal != token.principal)
        {
            tracing::warn!(
                runbook = crate::output::log::DENIED,
                "the new token has another principal: brokers close the connections at their next re-authentication, and the \
                 new principal needs the same ACLs"
            );
        }
        // A client asks again after 80 % of the remaining lifetime, and must then get a new token.
        self.refresh_at = now().midpoint(token.lifetime_ms);
        (self.token, self.error) = (Some(token), None);
    }

    fn fail(&mut self, error: String) {
        // Without a valid token, the engine logs the error.
        if self.valid_token().is_some() {
            tracing::warn!(
                error,
                runbook = crate::output::log::DENIED,
                "could not renew the OAUTHBEARER token: using the current one until it expires"
            );
        }
        self.refresh_at = now() + FAILURE_TTL_MILLIS;
        self.error = Some(error);
    }
}
