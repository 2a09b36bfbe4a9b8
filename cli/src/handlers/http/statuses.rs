//! The options that give a status another meaning than it has for [`keyway::Failure::http_status`].

use std::fmt;

use hyper::StatusCode;

/// The meaning of a status for the record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StatusClass {
    Done,
    Retry,
    Overloaded,
    Reject,
}

// Not a doc comment: clap would use it as the command's help.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct Statuses {
    /// With http:URL: statuses that complete the record, besides 2xx. In this and the next three options, a code like 409
    /// overrides a class like 4xx, and both override the defaults
    #[arg(long, value_name = "STATUS,..", value_delimiter = ',', value_parser = StatusPattern::parse)]
    done_status: Vec<StatusPattern>,

    /// With http:URL: statuses that are a failed attempt, besides 3xx, 401, 403, 404, 405, 408, 409, 425 and 5xx
    #[arg(long, value_name = "STATUS,..", value_delimiter = ',', value_parser = StatusPattern::parse)]
    retry_status: Vec<StatusPattern>,

    /// With http:URL: statuses that use no attempt and lower the concurrency, besides 429, and 503 with Retry-After or while
    /// other requests succeed
    #[arg(long, value_name = "STATUS,..", value_delimiter = ',', value_parser = StatusPattern::parse)]
    overloaded_status: Vec<StatusPattern>,

    /// With http:URL: statuses that reject the record without a retry, besides the remaining 4xx, and 207 with --batch
    #[arg(long, value_name = "STATUS,..", value_delimiter = ',', value_parser = StatusPattern::parse)]
    reject_status: Vec<StatusPattern>,

    /// With http:URL: a 2xx completes the record even if its body is truncated or never ends
    ///
    /// The body is read up to 64 KiB or --handler-timeout. A server that does its work while it streams can lose records.
    #[arg(long)]
    allow_incomplete_body: bool,

    #[arg(skip)]
    is_for_batches: bool,
}

impl Statuses {
    pub(super) fn for_batches(self, is_for_batches: bool) -> Self {
        Self {
            is_for_batches,
            ..self
        }
    }

    fn overrides(&self) -> [(StatusClass, &'static str, &[StatusPattern]); 4] {
        [
            (StatusClass::Done, "--done-status", &self.done_status),
            (StatusClass::Retry, "--retry-status", &self.retry_status),
            (
                StatusClass::Overloaded,
                "--overloaded-status",
                &self.overloaded_status,
            ),
            (StatusClass::Reject, "--reject-status", &self.reject_status),
        ]
    }

    /// Checks that no two options name the same status.
    pub(super) fn check(&self) -> Result<(), String> {
        let overrides = self.overrides();
        for (position, (_, one, ours)) in overrides.iter().enumerate() {
            for (_, other, theirs) in &overrides[position + 1..] {
                if let Some(both) = ours.iter().find(|pattern| theirs.contains(pattern)) {
                    return Err(format!(
                        "{both} is in {one} and in {other}: keep one of the two"
                    ));
                }
            }
        }
        Ok(())
    }

    /// Returns true if this status completes the record only once the body has ended.
    pub(super) fn needs_complete_body(&self, status: StatusCode) -> bool {
        status.is_success() && self.equivalent(status).is_success() && !self.allow_incomplete_body
    }

    /// Returns a status that means by default what the options make this one mean.
    pub(super) fn equivalent(&self, status: StatusCode) -> StatusCode {
        let code = status.as_u16();
        let class_of = |pattern| {
            let mut overrides = self.overrides().into_iter();
            overrides.find_map(|(class, _, patterns)| patterns.contains(&pattern).then_some(class))
        };
        match class_of(StatusPattern::Code(code))
            .or_else(|| class_of(StatusPattern::Hundreds(code / 100)))
        {
            // Only the body says which records of the batch have failed.
            None if self.is_for_batches && status == StatusCode::MULTI_STATUS => {
                StatusCode::BAD_REQUEST
            }
            None => status,
            Some(StatusClass::Done) => StatusCode::OK,
            // These remain a sign that the server is down.
            Some(StatusClass::Retry) if matches!(code, 502..=504) => StatusCode::BAD_GATEWAY,
            Some(StatusClass::Retry) => StatusCode::INTERNAL_SERVER_ERROR,
            Some(StatusClass::Overloaded) => StatusCode::TOO_MANY_REQUESTS,
            Some(StatusClass::Reject) => StatusCode::BAD_REQUEST,
        }
    }
}

/// One item in a list of HTTP statuses: a code such as 404, or a class such as 4xx.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StatusPattern {
    Code(u16),
    /// All codes with this first digit.
    Hundreds(u16),
}

impl StatusPattern {
    fn parse(text: &str) -> Result<Self, String> {
        let text = text.trim().to_ascii_lowercase();
        match (text.parse(), text.strip_suffix("xx").map(str::parse)) {
            (Ok(code @ 200..=599), _) => Ok(Self::Code(code)),
            (_, Some(Ok(digit @ 2..=5))) => Ok(Self::Hundreds(digit)),
            _ => Err(
                "HTTP statuses from 200 to 599 or classes from 2xx to 5xx, like 404,409,3xx"
                    .to_owned(),
            ),
        }
    }
}

impl fmt::Display for StatusPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Code(code) => write!(f, "{code}"),
            Self::Hundreds(digit) => write!(f, "{digit}xx"),
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use keyway::{Failure, FailureAction};

    use super::*;

    fn statuses(done: &str, retry: &str, reject: &str) -> Statuses {
        let list = |text: &str| {
            text.split_terminator(',')
                .map(|it| StatusPattern::parse(it).unwrap())
                .collect()
        };
        Statuses {
            done_status: list(done),
            retry_status: list(retry),
            reject_status: list(reject),
            ..Statuses::default()
        }
    }

    #[track_caller]
    fn assert_class(statuses: &Statuses, class: StatusClass, codes: impl IntoIterator<Item = u16>) {
        for code in codes {
            let status = statuses.equivalent(StatusCode::from_u16(code).unwrap());
            let found = match Failure::http_status(status.as_u16(), None, "").action() {
                _ if status.is_success() => StatusClass::Done,
                FailureAction::Overloaded(_) => StatusClass::Overloaded,
                FailureAction::GiveUp => StatusClass::Reject,
                _ => StatusClass::Retry,
            };
            assert_eq!(found, class, "{code}");
        }
    }

    #[test]
    fn code_overrides_its_class() {
        let statuses = statuses("409", "4XX", " 422,5xx");
        assert_eq!(statuses.check(), Ok(()));
        assert_class(&statuses, StatusClass::Done, [200, 409]);
        assert_class(&statuses, StatusClass::Retry, [400, 404]);
        assert_class(&statuses, StatusClass::Reject, [422, 503]);
    }

    #[test]
    fn other_statuses_can_mean_overload() {
        let mut statuses = statuses("", "5xx", "");
        statuses.overloaded_status = vec![StatusPattern::Code(529)];
        assert_class(&statuses, StatusClass::Overloaded, [429, 529]);
        statuses.reject_status = statuses.overloaded_status.clone();
        let error = statuses.check().unwrap_err();
        assert!(error.starts_with("529 is in --overloaded-status and in --reject-status"));
    }

    #[test]
    fn options_can_restore_0_1_1_defaults() {
        let old = statuses("", "429", "3xx,4xx");
        assert_class(&old, StatusClass::Reject, (300..429).chain(430..500));
        assert_class(&old, StatusClass::Retry, (500..600).chain([429]));
    }

    #[test]
    fn bad_lists_are_rejected() {
        for text in ["", "99", "100", "600", "1xx", "40x", "400-404", "ok"] {
            assert!(StatusPattern::parse(text).is_err(), "{text}");
        }
        let error = statuses("404", "", "4xx,404").check().unwrap_err();
        assert!(error.starts_with("404 is in --done-status and in --reject-status"));
    }
}
