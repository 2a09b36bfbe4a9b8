//! The client credentials grant of OAuth 2.0 (RFC 6749, 4.4), configured by librdkafka's or Java's properties.

use std::path::PathBuf;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use http_body_util::{BodyExt, Full, Limited};
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use hyper::{Request, Uri};
use keyway::ClientConfig;
use serde::Deserialize;

use super::source::{MAX_TOKEN_BYTES, Source};
use super::take;
use crate::http::client::{client, format_error_chain, url};

pub(super) const ENDPOINT: &str = "sasl.oauthbearer.token.endpoint.url";
pub(super) const METHOD: &str = "sasl.oauthbearer.method";
const CLIENT_ID: &str = "sasl.oauthbearer.client.id";
const CLIENT_SECRET: &str = "sasl.oauthbearer.client.secret";
const CA: &str = "https.ca.location";

/// The errors of RFC 6749, 5.2. Any other text of a response could repeat the secret.
const ERROR_CODES: [&str; 6] = [
    "invalid_request",
    "invalid_client",
    "invalid_grant",
    "unauthorized_client",
    "unsupported_grant_type",
    "invalid_scope",
];

pub(super) struct Properties {
    is_requested: bool,
    endpoint: Option<String>,
    client_id: Option<String>,
    client_secret: Option<String>,
    scope: Option<String>,
    audience: Option<String>,
    ca: Option<String>,
    encodes_credentials: bool,
}

impl Properties {
    pub(super) fn take(client: &mut ClientConfig) -> Self {
        // These classes of Java's client do what this module does.
        for (property, class) in [
            (
                "sasl.login.callback.handler.class",
                ".OAuthBearerLoginCallbackHandler",
            ),
            (
                "sasl.oauthbearer.jwt.retriever.class",
                ".ClientCredentialsJwtRetriever",
            ),
        ] {
            if client
                .get(property)
                .is_some_and(|name| name.ends_with(class))
            {
                client.remove(property);
            }
        }
        let mut take = |name| take(client, name);
        let is = |value: Option<String>, word| {
            value.is_some_and(|value| value.eq_ignore_ascii_case(word))
        };
        Self {
            is_requested: is(take(METHOD), "oidc"),
            endpoint: take(ENDPOINT),
            client_id: take(CLIENT_ID).or(take("sasl.oauthbearer.client.credentials.client.id")),
            client_secret: take(CLIENT_SECRET)
                .or(take("sasl.oauthbearer.client.credentials.client.secret")),
            scope: take("sasl.oauthbearer.scope"),
            audience: take("sasl.oauthbearer.audience"),
            // librdkafka's word for the system's certificates.
            ca: take(CA).filter(|path| path != "probe"),
            encodes_credentials: is(take("sasl.oauthbearer.header.urlencode"), "true"),
        }
    }

    /// Returns `None` if OIDC is not configured.
    pub(super) fn into_source(self) -> Result<Option<Source>, String> {
        if !self.is_requested && self.endpoint.is_none() && self.client_id.is_none() {
            return Ok(None);
        }
        let required = |value: Option<String>, name| {
            value.ok_or_else(|| format!("`{name}` is missing: OIDC needs it"))
        };
        let endpoint = required(self.endpoint, ENDPOINT)?;
        if let Some(path) = endpoint
            .strip_prefix("file://")
            .or(endpoint.strip_prefix("file:"))
        {
            return Ok(Some(Source::File(path.into())));
        }
        let credentials = [
            required(self.client_id, CLIENT_ID)?,
            required(self.client_secret, CLIENT_SECRET)?,
        ];
        let credentials = credentials.map(|text| {
            if self.encodes_credentials {
                form_urlencoded::byte_serialize(text.as_bytes()).collect()
            } else {
                text
            }
        });
        let mut form = form_urlencoded::Serializer::new(String::new());
        form.append_pair("grant_type", "client_credentials")
            .extend_pairs(self.scope.map(|scope| ("scope", scope)))
            .extend_pairs(self.audience.map(|audience| ("audience", audience)));
        Ok(Some(Source::Oidc(Endpoint {
            url: url(&endpoint).map_err(|error| format!("`{ENDPOINT}`: {error}"))?,
            authorization: format!("Basic {}", BASE64_STANDARD.encode(credentials.join(":"))),
            form: form.finish(),
            ca: self.ca.map(PathBuf::from),
        })))
    }
}

/// A token endpoint, and the request to send it.
pub(super) struct Endpoint {
    url: Uri,
    authorization: String,
    form: String,
    ca: Option<PathBuf>,
}

#[derive(Deserialize)]
struct ErrorResponse {
    error: String,
}

impl Endpoint {
    /// Returns the body of a successful response.
    pub(super) async fn request(&self) -> Result<Vec<u8>, String> {
        let request = Request::post(&self.url)
            .header(AUTHORIZATION, &self.authorization)
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
            .header(ACCEPT, "application/json")
            .body(Full::from(self.form.clone()));
        let request = request.map_err(|error| error.to_string())?;
        // A new client each time: its connections belong to the caller's runtime, which may end with this call.
        let response = client(&self.url, (CA, self.ca.as_deref()))?
            .request(request)
            .await;
        let (head, body) = response
            .map_err(|error| format_error_chain(&error))?
            .into_parts();
        let body = Limited::new(body, MAX_TOKEN_BYTES).collect().await;
        let body = body
            .map(|body| body.to_bytes().to_vec())
            .map_err(|error| error.to_string());
        if head.status.is_success() {
            return body;
        }
        let code =
            serde_json::from_slice(&body.unwrap_or_default()).map(|ErrorResponse { error }| error);
        let code = code
            .ok()
            .filter(|code| ERROR_CODES.contains(&code.as_str()));
        let advice = match head.status.as_u16() {
            400 | 401 | 403 => ": check the client id, the secret, the scope and the audience",
            _ => "",
        };
        Err(format!(
            "{}{}{advice}",
            head.status,
            code.map(|code| format!(" ({code})")).unwrap_or_default()
        ))
    }
}
