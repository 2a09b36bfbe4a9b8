//! Reads a token's expiry and principal. Only the broker verifies the token.

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use keyway::OauthToken;
use serde_json::Value;

/// The lifetime of a token that states none. It is short, since it only decides when the source is asked again.
const DEFAULT_LIFETIME_MILLIS: i64 = 60_000;

/// Parses a bare token, or a token response of OAuth 2.0. `now` is in Unix milliseconds.
///
/// If both the response and the JWT state an expiry, the earlier one counts. So a source can shorten the lifetime of a
/// token that would outlive the credentials that signed it.
pub(super) fn parse(text: &str, now: i64) -> Result<OauthToken, String> {
    let text = text.trim();
    let response = if text.starts_with('{') {
        serde_json::from_str(text).map_err(|_| "its JSON is malformed")?
    } else {
        Value::Null
    };
    let value = match &response {
        Value::Null => text.strip_prefix("Bearer ").unwrap_or(text),
        response => response["access_token"]
            .as_str()
            .ok_or("its JSON has no \"access_token\"")?,
    };
    if value.is_empty() || !value.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err("expected one word, the token, or JSON with \"access_token\"".to_owned());
    }
    let claims = jwt_claims(value).unwrap_or_default();
    let expiries = [
        millis(&claims["exp"]),
        millis(&response["expires_in"]).map(|left| now.saturating_add(left)),
    ];
    let expiry = expiries
        .into_iter()
        .flatten()
        .min()
        .unwrap_or(now + DEFAULT_LIFETIME_MILLIS);
    if expiry <= now {
        return Err(format!(
            "its token expired {} s ago: renew it, or check this machine's clock",
            now.saturating_sub(expiry) / 1_000
        ));
    }
    Ok(OauthToken {
        value: value.to_owned(),
        principal: claims["sub"].as_str().unwrap_or("unknown").to_owned(),
        lifetime_ms: expiry,
        extensions: Vec::new(),
    })
}

fn jwt_claims(token: &str) -> Option<Value> {
    let claims = BASE64_URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?.trim_end_matches('='));
    serde_json::from_slice(&claims.ok()?).ok()
}

/// Converts seconds, which some providers send as a string.
fn millis(seconds: &Value) -> Option<i64> {
    let seconds: f64 = seconds
        .as_f64()
        .or_else(|| seconds.as_str()?.parse().ok())?;
    Some((seconds * 1_000.0) as i64)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn jwt(claims: &str) -> String {
        format!("e30.{}.", BASE64_URL_SAFE_NO_PAD.encode(claims))
    }

    #[test]
    fn earliest_expiry_counts() {
        let token = jwt(r#"{"sub":"ann","exp":900}"#);
        for (text, expiry) in [
            (format!("{token}\n"), 900_000),
            (format!("Bearer {token}"), 900_000),
            (
                format!(r#"{{"access_token":"{token}","expires_in":3600}}"#),
                900_000,
            ),
            (
                format!(r#"{{"access_token":"{token}","expires_in":"30"}}"#),
                31_000,
            ),
            ("opaque".to_owned(), 61_000),
        ] {
            assert_eq!(
                parse(&text, 1_000).map(|token| token.lifetime_ms),
                Ok(expiry),
                "{text}"
            );
        }
    }

    #[test]
    fn errors_quote_nothing() {
        for text in [
            "",
            "hunter2 x",
            r#"{"token":"hunter2"}"#,
            "{hunter2",
            r#"{"access_token":"hunter2","expires_in":0}"#,
        ] {
            assert!(
                parse(text, 1_000).is_err_and(|error| !error.contains("hunter2")),
                "{text}"
            );
        }
    }
}
