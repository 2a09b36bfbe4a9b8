//! The request headers that a record may not set. Whoever can produce to the topic controls its records' headers.

/// Each purpose with its [normalized](normalize) names. A `*` stands for any end, or any beginning.
type Purposes = &'static [(&'static str, &'static [&'static str])];

/// No record sets these.
#[rustfmt::skip]
const RESERVED: Purposes = &[
    ("frames the request", &[
        "connection", "content-encoding", "content-length", "content-range", "expect", "http2-settings", "keep-alive", "te",
        "trailer", "transfer-encoding", "upgrade",
    ]),
    ("routes the request", &["host", "forwarded", "x-forwarded-host", "x-host", "proxy"]),
    ("authenticates the request", &[
        "authorization", "*-authorization", "cookie", "dpop", "*api-key", "*apikey", "*api-token", "*access-token", "*auth-token",
    ]),
    ("Keyway sets", &["keyway-*", "idempotency-key", "x-idempotency-key", "traceparent", "tracestate", "user-agent"]),
];

/// Some proxies or frameworks act on these, and elsewhere they are ordinary names. A record sets one only if the operator has
/// typed it in full.
#[rustfmt::skip]
const RESERVED_FOR_PREFIXES: Purposes = &[
    ("routes the request", &[
        "alt-used", "sec-*", "destination", "max-forwards", "via", "proxy-*", "forwarded-*", "x-forwarded*",
        "x-original-*", "x-originating-ip", "x-rewrite-*", "x-override-*", "x-http-*", "x-method", "*-override",
        "x-real-*", "client-ip", "*-client-ip", "x-scheme", "x-url-scheme", "front-end-https", "x-proxy-*", "x-envoy-*",
        "x-middleware-*", "x-accel-*", "cf-*", "l5d-*", "dapr-*", "knative-serving-*", "spring-cloud-function-*",
    ]),
    ("authenticates the request", &[
        "authentication*", "www-authenticate", "cookie*", "set-cookie*", "origin", "referer",
        "signature", "signature-input", "x-auth",
        "x-auth-*", "x-authenticated-*", "x-webauth-*", "x-csrf*", "x-xsrf*", "x-jwt-*", "remote-*", "x-remote-*", "impersonate-*",
        "client-cert*", "x-client-cert*", "ssl-*", "x-ssl-*", "x-amz-*", "x-amzn-*", "x-goog-*", "x-ms-*", "x-functions-key",
        "ocp-apim-*",
    ]),
];

/// Returns the form in which names are compared, since CGI, WSGI and PHP don't tell `-`, `_` and `.` apart. `None` if the
/// name has other punctuation.
pub(super) fn normalize(name: &[u8]) -> Option<String> {
    let normalized = name.iter().map(|byte| match byte {
        b'-' | b'_' | b'.' => Some('-'),
        _ => byte
            .is_ascii_alphanumeric()
            .then(|| char::from(byte.to_ascii_lowercase())),
    });
    normalized.collect()
}

/// Returns what a header does, if its normalized name is reserved. `is_by_prefix` is true if a prefix has selected it.
pub(super) fn purpose_of(name: &str, is_by_prefix: bool) -> Option<&'static str> {
    find(is_by_prefix, |pattern| {
        match (pattern.strip_suffix('*'), pattern.strip_prefix('*')) {
            (Some(prefix), _) => name.starts_with(prefix),
            (_, Some(suffix)) => name.ends_with(suffix),
            _ => name == pattern,
        }
    })
}

/// Returns the purpose of a reserved name that begins with `prefix`.
pub(super) fn purpose_under(prefix: &str) -> Option<&'static str> {
    find(true, |pattern| pattern.starts_with(prefix))
}

fn find(is_by_prefix: bool, matches: impl Fn(&str) -> bool) -> Option<&'static str> {
    let found = RESERVED
        .iter()
        .chain(RESERVED_FOR_PREFIXES.iter().filter(|_| is_by_prefix))
        .find(|(_, patterns)| patterns.iter().copied().any(&matches));
    found.map(|(purpose, _)| *purpose)
}
