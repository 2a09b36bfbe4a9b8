//! Guards that keep an outage or a typing error from turning a topic into dead letters, or into an endless loop.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use keyway::{BuildError, Circuit, CircuitStatus, ClientConfig, DeadLetters, Status};

use super::args;
use super::events::Fault;
use super::handlers::HandlerKind;
use crate::properties::trial;
use crate::refusal::Refusal;
use crate::units;

// No doc comment: clap would take it for the command's.
#[derive(Debug, clap::Args)]
pub(super) struct Guard {
    /// Stop calling the handler when this share of the last 50 attempts has failed, and at least this many attempts:
    /// the service that it needs is probably down. One record is tried after 5s, then after 10s and so on up to 1m.
    /// When it succeeds, everything goes on. Failures in that time spend no attempts [default: 50%/20 with exec: and
    /// http:, else off; off with --records and --until-idle, which have to end]
    #[arg(long, value_name = "SHARE%/ATTEMPTS|off", value_parser = circuit)]
    circuit: Option<Switch<(f64, u32)>>,

    /// Stop the records when more than N in a minute would become dead letters, as when a URL has a wrong path and
    /// refuses everything. After that minute one record at a time is tried, and when it succeeds, everything goes on.
    /// With --records and --until-idle, which have to end, the command ends when N records became dead letters and none
    /// was done. Exit code 1 either way [default: 100/min with exec: and http:, else off]
    #[arg(long, value_name = "N/min|off", value_parser = per_minute)]
    max_dead_letters: Option<Switch<u32>>,

    /// Accept an --output that is also consumed, so that each record sent comes back as a new one
    #[arg(long)]
    pub(super) allow_loop: bool,
}

/// The value of an option that the user has set or switched off.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Switch<T> {
    Off,
    On(T),
}

/// The default for dead letters in a minute. More than single bad records, or a burst from one bad producer, would
/// make; an outage makes as many within seconds.
const DEAD_LETTERS: u32 = 100;

const MINUTE: Duration = Duration::from_secs(60);

/// Reads `50%/20` or `off`.
fn circuit(text: &str) -> Result<Switch<(f64, u32)>, String> {
    const EXPECTED: &str =
        "a share of failures and the fewest attempts, like 50%/20, or the word off";
    if is_off(text) {
        return Ok(Switch::Off);
    }
    let (share, attempts) = text.split_once('/').ok_or(EXPECTED)?;
    let share = share.trim().strip_suffix('%').ok_or(EXPECTED)?;
    let share: f64 = share.trim().parse().map_err(|_| EXPECTED)?;
    let attempts: u32 = units::count(attempts).map_err(|_| EXPECTED)?;
    match share > 0.0 && share <= 100.0 && (1..=10_000).contains(&attempts) {
        true => Ok(Switch::On((share / 100.0, attempts))),
        false => Err("a share above 0% and at most 100%, of 1 to 10000 attempts".to_owned()),
    }
}

/// Reads `100/min` or `off`.
fn per_minute(text: &str) -> Result<Switch<u32>, String> {
    const EXPECTED: &str = "a number of dead letters a minute, like 100/min, or the word off";
    if is_off(text) {
        return Ok(Switch::Off);
    }
    // Elsewhere a number alone means a second.
    let rate = text.contains('/').then(|| units::rate(text));
    let letters = rate.and_then(Result::ok).ok_or(EXPECTED)?;
    let letters = u32::try_from(letters.records_per_minute()).map_err(|_| EXPECTED)?;
    Ok(Switch::On(letters))
}

pub(super) fn is_off(text: &str) -> bool {
    let words = ["off", "false", "no", "none"];
    words
        .iter()
        .any(|word| word.eq_ignore_ascii_case(text.trim()))
}

impl Guard {
    /// Returns the share of failures and the fewest attempts that open the circuit.
    fn opens_at(&self, args: &args::Args) -> Option<(f64, u32)> {
        match self.circuit {
            Some(Switch::Off) => None,
            Some(Switch::On(set)) => Some(set),
            None => (asks_others(args) && !has_to_end(args)).then_some((0.5, 20)),
        }
    }

    /// Returns the `--circuit` that is in effect.
    pub(super) fn circuit_text(&self, args: &args::Args) -> String {
        let text =
            |(share, attempts): (f64, u32)| format!("{}%/{attempts}", (share * 100.0) as f32);
        self.opens_at(args).map_or("off".to_owned(), text)
    }

    /// Returns the `--max-dead-letters` that is in effect.
    pub(super) fn letters_text(&self, args: &args::Args) -> String {
        self.most_letters(args)
            .map_or("off".to_owned(), |most| format!("{most}/min"))
    }

    /// Returns the circuit for the handler, if there is one.
    pub(super) fn circuit(&self, args: &args::Args) -> Option<Circuit> {
        let (share, attempts) = self.opens_at(args)?;
        // If a service accepts requests but never answers, one attempt fails for each concurrent call every
        // --handler-timeout.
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

    fn most_letters(&self, args: &args::Args) -> Option<u32> {
        match self.max_dead_letters {
            Some(Switch::Off) => None,
            Some(Switch::On(letters)) => Some(letters),
            None => asks_others(args).then_some(DEAD_LETTERS),
        }
    }

    /// Adds the bound to `letters`, if the run may stop its records.
    pub(super) fn bound(&self, args: &args::Args, letters: DeadLetters) -> DeadLetters {
        match self.most_letters(args) {
            Some(most) if !has_to_end(args) => letters.at_most(most, MINUTE),
            _ => letters,
        }
    }

    /// Returns the counter that ends a run if nothing but dead letters comes of it.
    pub(super) fn deaths(&self, args: &args::Args) -> Option<Deaths> {
        let most = self.most_letters(args).filter(|_| has_to_end(args))?;
        Some(Deaths {
            most,
            letters: AtomicU32::new(0),
            some_done: AtomicBool::new(false),
            latest: Mutex::default(),
            fault: Fault::default(),
        })
    }

    /// Refuses an output topic that is also consumed.
    pub(super) fn check_output(
        &self,
        args: &args::Args,
        client: &ClientConfig,
        topics: &[String],
    ) -> Result<(), Refusal> {
        if let Some(fault) = args
            .output
            .as_ref()
            .and_then(|it| fault_of_name(client, it))
        {
            return Err(Refusal::BadInput(format!("--output: {fault}")));
        }
        match &args.output {
            Some(output) if !self.allow_loop && reads(client, topics, output) => {
                Err(Refusal::BadInput(format!(
                    "--output {output} is among the topics to consume: each record that is sent comes back and is sent again, \
                     without end. Name another topic, or a pattern that leaves it out; --allow-loop if the handler ends it"
                )))
            }
            _ => Ok(()),
        }
    }
}

/// Returns true if the handler needs a service that may be away or refuse everything.
fn asks_others(args: &args::Args) -> bool {
    matches!(args.handler, HandlerKind::Exec(_) | HandlerKind::Http(_))
}

/// Returns true if the run ends by itself, so that it can't wait until a service comes back.
fn has_to_end(args: &args::Args) -> bool {
    args.records.is_some() || args.until_idle.is_some()
}

/// Returns the engine's reason if no topic can have this name.
fn fault_of_name(client: &ClientConfig, topic: &str) -> Option<BuildError> {
    let fault = trial(client, [topic]).build().err();
    fault.filter(|fault| matches!(fault, BuildError::BadTopic { .. }))
}

/// Returns true if these names and patterns include `topic`. Uses the engine's own check for dead-letter topics, which
/// must never be consumed.
fn reads(client: &ClientConfig, topics: &[String], topic: &str) -> bool {
    let built = trial(client, topics.iter().cloned()).dead_letters(DeadLetters::headers(topic));
    matches!(built.build(), Err(BuildError::DeadLettersConsumed { .. }))
}

/// Returns true if a route was stopped because of its dead letters.
pub(super) fn is_held_for_letters(status: &Status) -> bool {
    let mut circuits = status.routes.iter().filter_map(|route| route.circuit);
    circuits.any(|circuit| matches!(circuit, CircuitStatus::TooManyDeadLetters { .. }))
}

/// Counts dead letters until the first record is done.
#[derive(Debug)]
pub(super) struct Deaths {
    most: u32,
    letters: AtomicU32,
    /// True once a record was done: a handler that accepts some records and rejects others does its work.
    some_done: AtomicBool,
    /// The reason of the latest failed attempt.
    latest: Mutex<String>,
    fault: Fault,
}

impl Deaths {
    /// Returns the fault that is set when there were too many.
    pub(super) fn fault(&self) -> Fault {
        Arc::clone(&self.fault)
    }

    pub(super) fn failed(&self, error: &str) {
        let mut latest = self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        latest.clear();
        latest.push_str(error);
    }

    // Relaxed: no other memory is read because of this count.
    pub(super) fn done(&self) {
        if !self.some_done.load(Ordering::Relaxed) {
            self.some_done.store(true, Ordering::Relaxed);
        }
    }

    pub(super) fn dead(&self) {
        if self.some_done.load(Ordering::Relaxed) {
            return;
        }
        let letters = self.letters.fetch_add(1, Ordering::Relaxed) + 1;
        if letters < self.most {
            return;
        }
        let latest = self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        let _ = self.fault.set(format!(
            "{letters} records became dead letters and none was done, the latest because of: {latest}. See to what \
             refuses them, or allow more with --max-dead-letters"
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guards_have_numbers_or_are_off() {
        assert_eq!(circuit("50%/20"), Ok(Switch::On((0.5, 20))));
        assert_eq!(circuit("off"), Ok(Switch::Off));
        for text in [
            "", "50", "50%", "50/20", "0%/20", "101%/20", "NaN%/20", "50%/0",
        ] {
            assert!(circuit(text).is_err(), "{text}");
        }
        assert_eq!(per_minute("100/min"), Ok(Switch::On(100)));
        assert_eq!(per_minute("1k/Minute"), Ok(Switch::On(1_000)));
        assert_eq!(per_minute("2/s"), Ok(Switch::On(120)));
        assert_eq!(per_minute("OFF"), Ok(Switch::Off));
        for text in ["", "100", "-1/min", "/min"] {
            assert!(per_minute(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_topic_is_read_by_its_name_or_by_a_pattern() {
        let mut client = ClientConfig::new();
        client
            .set("test.mock.num.brokers", "1")
            .set("group.id", "g");
        let reads = |topics: &[&str], topic| {
            let topics: Vec<String> = topics.iter().map(|&topic| topic.to_owned()).collect();
            super::reads(&client, &topics, topic)
        };
        assert!(reads(&["a", "orders"], "orders"));
        assert!(reads(&["a", "^orders.*"], "orders.out"));
        assert!(!reads(&["a", "orders"], "orders.out"));
        assert!(!reads(&["^orders$"], "orders.out"));
    }
}
