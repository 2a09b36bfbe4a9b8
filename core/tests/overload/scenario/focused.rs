//! Scenarios with one kind of trouble, which the general search rarely or never draws.

use std::time::Duration;

use keyway_core::CircuitPolicy;

use super::{Incident, Load, SECONDS, Scenario, command_defaults, with_attempts};
use crate::overload::faults::Proxy;
use crate::overload::member::Handler;
use crate::overload::model::Spread;
use crate::overload::server::Response;
use crate::support::seeds::Dice;

impl Scenario {
    /// Draws a scenario with one member and any handler, which has a breaker half of the time.
    fn draw_focused(seed: u64, concurrencies: &[u32], attempts: &[u32]) -> (Self, Dice) {
        let (mut scenario, mut dice) = (Self::draw(seed), Dice(seed << 20 | 1 << 18));
        (scenario.members, scenario.concurrency) = (1, dice.pick(concurrencies));
        let settings = &mut scenario.settings;
        settings.handler = dice.pick(&Handler::ALL);
        settings.retry = with_attempts(dice.pick(attempts));
        let breaker = match settings.handler {
            Handler::Command => command_defaults(scenario.concurrency).circuit,
            _ => Some(CircuitPolicy::default()),
        };
        settings.circuit = dice.pick(&[None, breaker]);
        (scenario, dice)
    }

    /// Draws repeated outages that are about as short as one backoff, or shorter.
    pub(crate) fn draw_brief_outages(seed: u64) -> Self {
        let (scenario, mut dice) = Self::draw_focused(seed, &[4, 16, 16], &[2, 3, 3, 5, 5]);
        let seconds = dice.pick(&[0.05, 0.1, 0.2, 0.5, 0.9, 1.5]);
        let every = dice.pick(&[5.0, 10.0, 30.0, 60.0]);
        Self {
            incident: Incident::BriefOutages { seconds, every },
            seconds: SECONDS.1.min(40.0 + 8.0 * every) as u32,
            load: dice.pick(&[
                Load::Backlog,
                Load::Stored(600),
                Load::Stored(2_000),
                Load::Steady,
                Load::Trickle(5.0),
            ]),
            latency_millis: dice.pick(&[200, 400, 1_200, 2_000]),
            is_graceful: dice.pick(&[false, true]),
            ..scenario
        }
    }

    /// Draws a backlog in which healthy records follow hundreds of bad ones. Those fail at once, fail slowly or hang.
    pub(crate) fn draw_bad_backlog(seed: u64) -> Self {
        let (mut scenario, mut dice) = Self::draw_focused(seed, &[16, 64, 64, 256], &[0, 3, 5]);
        scenario.settings.batch = (dice.fraction() < 0.1).then_some(10);
        let latency_millis = dice.pick(&[20, 200, 1_200, 1_200]);
        let (response, millis) = dice.pick(&[
            (Response::Error, 1),
            (Response::Error, 1_200),
            (Response::Error, 1_200),
            (Response::BadGateway, 1_200),
            (Response::TimedOut, 2_000),
            (Response::TimedOut, 30_000),
        ]);
        let (bad, healthy): (usize, usize) = (
            dice.pick(&[100, 400, 400, 4_000]),
            dice.pick(&[400, 400, 2_000]),
        );
        // More would take hours.
        let bad = if millis > 2_000 { bad.min(400) } else { bad };
        let work_millis = bad as u64 * millis + healthy as u64 * latency_millis;
        Self {
            incident: Incident::BadBacklog {
                first: dice.pick(&[0, 5]),
                bad,
                response,
                took: Duration::from_millis(millis),
            },
            seconds: 60 + 3 * (work_millis / 1_000) as u32 / scenario.concurrency,
            load: Load::Stored(bad + healthy),
            keys: u32::MAX,
            is_zipf: false,
            latency_millis,
            spread: Spread::Uniform(dice.pick(&[0.01, 0.01, 0.3])),
            noise: None,
            bad_records: 0,
            ..scenario
        }
    }

    /// Draws a service with one worker that fails each call at once.
    pub(crate) fn draw_bad_worker(seed: u64) -> Self {
        let (scenario, mut dice) = Self::draw_focused(seed, &[4, 16, 16], &[0, 3, 5, 5]);
        Self {
            incident: Incident::BadWorker {
                of: dice.pick(&[4, 16]),
            },
            proxy: dice.pick(&[Proxy::None, Proxy::RespondsWith502]),
            noise: None,
            ..scenario
        }
    }
}
