//! Safeguards that keep an outage or a typo from dead-lettering a whole topic or causing an endless loop.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use keyway::{BuildError, Circuit, CircuitStatus, ClientConfig, DeadLetters, Status};

use super::args;
use crate::handlers::HandlerKind;
use crate::output::error::{CliError, FatalError};
use crate::parse::{self, is_off};
use crate::properties::validation_builder;

// Not a doc comment: clap would use it as the command's help.
#[derive(Debug, clap::Args)]
pub(crate) struct Guard {
    /// Circuit breaker: stop calling the handler when this share of the last 50 attempts has failed, with at least this
    /// many attempts, since its downstream service is probably down. The open circuit then probes with single records,
    /// every 100ms at first and every 5s later, and closes when one succeeds. Failures while it is open don't count as
    /// attempts [default: 50%/20 with exec: and http:, else off; off with --records and --until-idle, which must
    /// terminate]
    #[arg(long, value_name = "SHARE%/ATTEMPTS|off", value_parser = parse_circuit)]
    circuit: Option<Switch<(f64, u32)>>,

    /// Write at most N dead letters per minute, in case the handler rejects everything. Records over the limit are
    /// retried in the next minute. Other records pause until one succeeds as a probe. With --records and --until-idle,
    /// which must terminate, the command exits once N records were dead-lettered and none succeeded. Exit code 1 either
    /// way [default: 100/min with exec: and http:, else off]
    #[arg(long, value_name = "N/min|off", value_parser = parse_dead_letter_limit)]
    max_dead_letters: Option<Switch<u32>>,

    /// Pause in the same way after N dead letters without a success between them, however slowly they come. It does not
    /// apply with --records and --until-idle [default: 20 with exec: and http: unless --max-dead-letters is set, else off]
    #[arg(long, value_name = "N|off", value_parser = parse_streak_limit)]
    max_dead_letters_in_a_row: Option<Switch<u32>>,

    /// Accept an --output that is also consumed, so that each record sent comes back as a new one
    #[arg(long)]
    pub(crate) allow_loop: bool,
}

/// An option value that can also be `off`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Switch<T> {
    Off,
    On(T),
}

/// The default limit of dead letters per minute. Isolated bad records or a burst from one bad producer stay below it;
/// an outage reaches it within seconds.
const DEFAULT_DEAD_LETTER_LIMIT: u32 = 100;

/// The default limit of dead letters in a row: as many failures as open the circuit breaker.
const DEFAULT_STREAK_LIMIT: u32 = 20;

const MINUTE: Duration = Duration::from_secs(60);

/// Parses `50%/20` or `off`.
fn parse_circuit(text: &str) -> Result<Switch<(f64, u32)>, String> {
    const EXPECTED: &str =
        "a failure rate and a minimum number of attempts, like 50%/20, or the word off";
    if is_off(text) {
        return Ok(Switch::Off);
    }
    let (share, attempts) = text.split_once('/').ok_or(EXPECTED)?;
    let share = share.trim().strip_suffix('%').ok_or(EXPECTED)?;
    let share: f64 = share.trim().parse().map_err(|_| EXPECTED)?;
    let attempts: u32 = parse::count(attempts).map_err(|_| EXPECTED)?;
    if share > 0.0 && share <= 100.0 && (1..=10_000).contains(&attempts) {
        Ok(Switch::On((share / 100.0, attempts)))
    } else {
        Err("a share above 0% and at most 100%, of 1 to 10000 attempts".to_owned())
    }
}

/// Parses `100/min` or `off`.
fn parse_dead_letter_limit(text: &str) -> Result<Switch<u32>, String> {
    const EXPECTED: &str = "a number of dead letters per minute, like 100/min, or the word off";
    if is_off(text) {
        return Ok(Switch::Off);
    }
    // Require the unit: in other options a bare number means per second.
    let rate = text.contains('/').then(|| parse::rate(text));
    let dead_letters = rate.and_then(Result::ok).ok_or(EXPECTED)?;
    let dead_letters = u32::try_from(dead_letters.records_per_minute()).map_err(|_| EXPECTED)?;
    Ok(Switch::On(dead_letters))
}

fn parse_streak_limit(text: &str) -> Result<Switch<u32>, String> {
    if is_off(text) {
        Ok(Switch::Off)
    } else {
        parse::count(text).map(Switch::On)
    }
}

impl Guard {
    /// Returns the failure rate and the minimum number of attempts that open the circuit breaker.
    fn circuit_threshold(&self, args: &args::Args) -> Option<(f64, u32)> {
        match self.circuit {
            Some(Switch::Off) => None,
            Some(Switch::On(set)) => Some(set),
            None => (uses_external_service(args) && !is_finite(args)).then_some((0.5, 20)),
        }
    }

    /// Returns true if the run must end although a service is down, so that no circuit breaker may hold its records.
    pub(crate) fn forbids_breakers(&self, args: &args::Args) -> bool {
        is_finite(args) && self.circuit_threshold(args).is_none()
    }

    /// Returns the `--circuit` that is in effect.
    pub(crate) fn circuit_text(&self, args: &args::Args) -> String {
        let text =
            |(share, attempts): (f64, u32)| format!("{}%/{attempts}", (share * 100.0) as f32);
        self.circuit_threshold(args).map_or("off".to_owned(), text)
    }

    /// Returns the `--max-dead-letters` that is in effect.
    pub(crate) fn dead_letter_limit_text(&self, args: &args::Args) -> String {
        self.dead_letter_limit(args)
            .map_or("off".to_owned(), |max| format!("{max}/min"))
    }

    /// Returns the handler's circuit breaker, if one is enabled.
    pub(crate) fn circuit(&self, args: &args::Args) -> Option<Circuit> {
        let (share, attempts) = self.circuit_threshold(args)?;
        // Size the window for a service that accepts requests but never responds: each concurrent call then fails only
        // once per --handler-timeout.
        let rounds = attempts.div_ceil(args.concurrency);
        let window = Duration::from_secs(10) + args.handler_timeout * rounds;
        Some(
            Circuit::default()
                .share(share)
                .at_least(attempts)
                .of_last(attempts.max(50))
                .window(window),
        )
    }

    fn dead_letter_limit(&self, args: &args::Args) -> Option<u32> {
        match self.max_dead_letters {
            Some(Switch::Off) => None,
            Some(Switch::On(dead_letters)) => Some(dead_letters),
            None => uses_external_service(args).then_some(DEFAULT_DEAD_LETTER_LIMIT),
        }
    }

    /// Applies the limits on dead letters, unless the run must terminate on its own and so can't pause.
    pub(crate) fn apply_dead_letter_limit(
        &self,
        args: &args::Args,
        dead_letters: DeadLetters,
    ) -> DeadLetters {
        let dead_letters = match self.dead_letter_limit(args) {
            Some(max) if !is_finite(args) => dead_letters.at_most(max, MINUTE),
            _ => dead_letters,
        };
        match self.streak_limit(args) {
            Some(max) => dead_letters.at_most_in_a_row(max),
            None => dead_letters,
        }
    }

    /// Returns the `--max-dead-letters-in-a-row` that is in effect.
    pub(crate) fn streak_limit(&self, args: &args::Args) -> Option<u32> {
        match self.max_dead_letters_in_a_row {
            _ if is_finite(args) => None,
            Some(Switch::Off) => None,
            Some(Switch::On(max)) => Some(max),
            // Whoever has set a rate has decided how many dead letters are acceptable.
            None => (uses_external_service(args) && self.max_dead_letters.is_none())
                .then_some(DEFAULT_STREAK_LIMIT),
        }
    }

    /// Returns the counter that aborts a finite run if it produces only dead letters.
    pub(crate) fn dead_letter_counter(&self, args: &args::Args) -> Option<DeadLetterCounter> {
        let max = self.dead_letter_limit(args).filter(|_| is_finite(args))?;
        Some(DeadLetterCounter {
            max,
            dead_letters: AtomicU32::new(0),
            any_succeeded: AtomicBool::new(false),
            latest_error: Mutex::default(),
            fatal_error: FatalError::default(),
        })
    }

    /// Rejects an output topic that is also consumed.
    pub(crate) fn check_output(
        &self,
        args: &args::Args,
        client: &ClientConfig,
        topics: &[String],
    ) -> Result<(), CliError> {
        if let Some(error) = args
            .output
            .as_ref()
            .and_then(|it| topic_name_error(client, it))
        {
            return Err(CliError::BadInput(format!("--output: {error}")));
        }
        match &args.output {
            Some(output) if !self.allow_loop && is_consumed(client, topics, output) => {
                Err(CliError::BadInput(format!(
                    "--output {output} is among the topics to consume: each output would be consumed and sent \
                     again, forever. Use another topic or a pattern that excludes it, or pass --allow-loop if the \
                     handler breaks the loop"
                )))
            }
            _ => Ok(()),
        }
    }
}

/// Returns true if the handler depends on an external service, which may be down or reject everything.
fn uses_external_service(args: &args::Args) -> bool {
    matches!(args.handler, HandlerKind::Exec(_) | HandlerKind::Http(_))
}

/// Returns true if the run terminates on its own, so it can't wait for a service to recover.
fn is_finite(args: &args::Args) -> bool {
    args.records.is_some() || args.until_idle.is_some() || args.until_end
}

/// Returns the engine's error if the topic name is invalid.
fn topic_name_error(client: &ClientConfig, topic: &str) -> Option<BuildError> {
    let error = validation_builder(client, [topic]).build().err();
    error.filter(|error| matches!(error, BuildError::BadTopic { .. }))
}

/// Returns true if these names and patterns include `topic`. Uses the engine's own check for dead-letter topics, which
/// must never be consumed.
fn is_consumed(client: &ClientConfig, topics: &[String], topic: &str) -> bool {
    let built = validation_builder(client, topics.iter().cloned())
        .dead_letters(DeadLetters::headers(topic));
    matches!(built.build(), Err(BuildError::DeadLettersConsumed { .. }))
}

/// Returns true if a route is on hold because it exceeded its dead-letter limit.
pub(crate) fn hit_dead_letter_limit(status: &Status) -> bool {
    let mut circuits = status.routes.iter().filter_map(|route| route.circuit);
    circuits.any(|circuit| matches!(circuit, CircuitStatus::TooManyDeadLetters { .. }))
}

/// Counts dead letters until the first record is done.
#[derive(Debug)]
pub(crate) struct DeadLetterCounter {
    max: u32,
    dead_letters: AtomicU32,
    /// True once a record has succeeded: a handler that accepts some records and rejects others is working.
    any_succeeded: AtomicBool,
    /// The error of the latest failed attempt.
    latest_error: Mutex<String>,
    fatal_error: FatalError,
}

impl DeadLetterCounter {
    /// Returns the error that is set when the limit is reached.
    pub(crate) fn fatal_error(&self) -> FatalError {
        Arc::clone(&self.fatal_error)
    }

    pub(crate) fn failed(&self, error: &str) {
        let mut latest_error = self
            .latest_error
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        latest_error.clear();
        latest_error.push_str(error);
    }

    // Relaxed: the flag guards no other memory.
    pub(crate) fn done(&self) {
        if !self.any_succeeded.load(Ordering::Relaxed) {
            self.any_succeeded.store(true, Ordering::Relaxed);
        }
    }

    pub(crate) fn dead(&self) {
        if self.any_succeeded.load(Ordering::Relaxed) {
            return;
        }
        let dead_letters = self.dead_letters.fetch_add(1, Ordering::Relaxed) + 1;
        if dead_letters < self.max {
            return;
        }
        let latest_error = self
            .latest_error
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let _ = self.fatal_error.set(format!(
            "{dead_letters} records became dead letters and none was done, the latest because of: {latest_error}. Fix the \
             cause, or allow more with --max-dead-letters"
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_limits_or_off() {
        assert_eq!(parse_circuit("50%/20"), Ok(Switch::On((0.5, 20))));
        assert_eq!(parse_circuit("off"), Ok(Switch::Off));
        for text in [
            "", "50", "50%", "50/20", "0%/20", "101%/20", "NaN%/20", "50%/0",
        ] {
            assert!(parse_circuit(text).is_err(), "{text}");
        }
        assert_eq!(parse_dead_letter_limit("100/min"), Ok(Switch::On(100)));
        assert_eq!(parse_dead_letter_limit("1k/Minute"), Ok(Switch::On(1_000)));
        assert_eq!(parse_dead_letter_limit("2/s"), Ok(Switch::On(120)));
        assert_eq!(parse_dead_letter_limit("OFF"), Ok(Switch::Off));
        for text in ["", "100", "-1/min", "/min"] {
            assert!(parse_dead_letter_limit(text).is_err(), "{text}");
        }
    }

    #[test]
    fn detects_consumed_topic_by_name_or_pattern() {
        let mut client = ClientConfig::new();
        client
            .set("test.mock.num.brokers", "1")
            .set("group.id", "g");
        let is_consumed = |topics: &[&str], topic| {
            let topics: Vec<String> = topics.iter().map(|&topic| topic.to_owned()).collect();
            super::is_consumed(&client, &topics, topic)
        };
        assert!(is_consumed(&["a", "orders"], "orders"));
        assert!(is_consumed(&["a", "^orders.*"], "orders.out"));
        assert!(!is_consumed(&["a", "orders"], "orders.out"));
        assert!(!is_consumed(&["^orders$"], "orders.out"));
    }
}
