//! Each incident gives the expected page, ticket or silence with the rules of `deploy/alerts.yml`.

mod recording;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use keyway::{
    Adaptive, Builder, Circuit, DeadLetters, Exhausted, Failure, KeySelector, Record, Retry,
    Tenants,
};
use tokio::time::sleep;

use self::recording::Expected::{self, Page, Silence, Ticket};
use self::recording::{Recording, START, builder};

const SECOND: Duration = Duration::from_secs(1);
const CALL: Duration = Duration::from_millis(100);
const UNHEALTHY: &str = "KeywayMemberUnhealthy";

/// What the dependency knows about a call.
#[derive(Clone, Copy)]
struct Call {
    key: u64,
    offset: i64,
    /// Seconds since the incident began.
    second: u64,
    /// The number of other calls in flight.
    others: u64,
}

/// How long a call takes, and its result.
type Response = (Duration, Result<(), Failure>);

const OK: Response = (CALL, Ok(()));

fn fails_if(is_failing: bool) -> Response {
    (
        CALL,
        if is_failing {
            Err("http: 500".into())
        } else {
            Ok(())
        },
    )
}

fn rejects_if(is_rejected: bool) -> Response {
    if is_rejected {
        (CALL / 10, Err(Failure::overloaded("http: 429")))
    } else {
        OK
    }
}

/// The command's defaults with `--dead-letter`.
fn service() -> Builder {
    builder()
        .concurrency(16)
        .circuit(Circuit::default())
        .retry(Retry::exponential(SECOND).attempts(10, Exhausted::DeadLetter))
        .dead_letters(DeadLetters::headers("orders.dead"))
}

/// Plays a member whose dependency behaves as `respond` says from the start of the incident on.
fn play(
    builder: Builder,
    minutes: u64,
    respond: impl Fn(Call) -> Response + Send + Sync + 'static,
    mut each_second: impl FnMut(&mut Recording),
) -> Recording {
    let (clock, in_flight) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicU64::new(0)));
    let now = Arc::clone(&clock);
    let handler = move |record: Record| {
        let key = String::from_utf8_lossy(record.key().unwrap_or_default())[2..]
            .parse()
            .expect("a number");
        let (in_flight, offset) = (Arc::clone(&in_flight), record.offset());
        let others = in_flight.fetch_add(1, Relaxed);
        let (time, result) = now.load(Relaxed).checked_sub(START).map_or(OK, |second| {
            respond(Call {
                key,
                offset,
                second,
                others,
            })
        });
        async move {
            sleep(time).await;
            in_flight.fetch_sub(1, Relaxed);
            result
        }
    };
    Recording::new(builder.async_handler(handler)).play(minutes, |recording| {
        clock.store(recording.second, Relaxed);
        each_second(recording);
    })
}

#[track_caller]
fn assert_incident(
    builder: Builder,
    expected: &Expected,
    respond: impl Fn(Call) -> Response + Send + Sync + 'static,
) {
    let minutes = match expected {
        Page(_, minutes) => *minutes,
        Ticket(_) | Silence => 19,
    };
    play(builder, minutes, respond, |_| {}).assert_alerts(expected);
}

#[test]
#[ignore = "simulations"]
fn dead_members_page() {
    play(
        service(),
        7,
        |_| OK,
        |member| member.is_up = member.second < START,
    )
    .assert_alerts(&Page("KeywayMembersAbsent", 7));
}

#[test]
#[ignore = "simulations"]
fn crash_loop_pages() {
    for (period, up, alert) in [
        (20, 20, "KeywayMemberRestarts"),
        (60, 20, "KeywayMemberRestarts"),
        (300, 20, "KeywayMembersAbsent"),
    ] {
        let supervise = |member: &mut Recording| {
            if let Some(second) = member.second.checked_sub(START) {
                member.is_up = second % period < up;
                if second % period == 0 {
                    member.engine.crash();
                }
            }
        };
        play(service(), 9, |_| OK, supervise).assert_alerts(&Page(alert, 9));
    }
}

#[test]
#[ignore = "simulations"]
fn failing_shard_pages() {
    assert_incident(service(), &Page(UNHEALTHY, 8), |call| {
        fails_if(call.key % 4 == 0)
    });
}

#[test]
#[ignore = "simulations"]
fn failing_share_of_records_pages() {
    for builder in [service(), builder()] {
        assert_incident(builder, &Page(UNHEALTHY, 8), |call| {
            fails_if(call.offset % 10 < 3)
        });
    }
}

#[test]
#[ignore = "simulations"]
fn total_throttle_pages() {
    assert_incident(service(), &Page(UNHEALTHY, 7), |_| rejects_if(true));
}

#[test]
#[ignore = "simulations"]
fn total_outage_pages() {
    assert_incident(service(), &Page("KeywayDependencyDown", 4), |_| {
        fails_if(true)
    });
}

#[test]
#[ignore = "simulations"]
fn flapping_breaker_pages() {
    assert_incident(service(), &Page(UNHEALTHY, 9), |call| {
        fails_if(call.second % 50 < 20)
    });
}

#[test]
#[ignore = "simulations"]
fn hung_calls_page() {
    assert_incident(service(), &Page(UNHEALTHY, 10), |_| {
        (3_600 * SECOND, Ok(()))
    });
}

#[test]
fn one_stuck_key_is_a_ticket() {
    for retry in [
        Retry::exponential(SECOND),
        Retry::every(SECOND).attempts(3, Exhausted::Hold),
    ] {
        assert_incident(builder().retry(retry), &Ticket("KeywayKeyStuck"), |call| {
            fails_if(call.key == 80)
        });
    }
}

#[test]
fn short_stall_is_silent() {
    assert_incident(service(), &Silence, |call| {
        (
            SECOND * 30_u32.saturating_sub(call.second as u32) + CALL,
            Ok(()),
        )
    });
}

#[test]
#[ignore = "simulations"]
fn slow_minute_is_silent() {
    assert_incident(service(), &Silence, |call| {
        (if call.second < 60 { 100 * CALL } else { CALL }, Ok(()))
    });
}

#[test]
#[ignore = "simulations"]
fn shrinking_backlog_is_silent() {
    let burst =
        |member: &mut Recording| member.feed(if member.second == START { 6_000 } else { 0 });
    play(service().concurrency(2), 10, |_| OK, burst).assert_alerts(&Silence);
}

#[test]
#[ignore = "simulations"]
fn healthy_hour_is_silent() {
    let traffic = |member: &mut Recording| {
        member.feed(if member.second % 700 == 300 { 1_500 } else { 0 });
        // A rolling deploy: the partition moves twice, and each time waits for its next owner.
        match member.second {
            1_800 | 1_890 => member.is_up = member.engine.stop(10 * SECOND).is_err(),
            1_820 | 1_910 => {
                member.engine.restart();
                (member.is_up, member.instance) = (true, member.instance + 1);
            }
            _ => {}
        }
    };
    for delay in [Duration::ZERO, 480 * SECOND] {
        play(
            service().defaults(|route| route.delay(delay)),
            56,
            |_| OK,
            traffic,
        )
        .assert_alerts(&Silence);
    }
}

/// The incidents in which a share of the keys is bad.
mod partial_failure {
    use super::*;

    /// Once they have had no success for a minute, their rejections count as failures.
    #[test]
    #[ignore = "simulations"]
    fn keys_that_stay_rejected_page() {
        assert_incident(service(), &Page(UNHEALTHY, 13), |call| {
            rejects_if(call.key % 10 == 0)
        });
    }

    #[test]
    #[ignore = "simulations"]
    fn tenant_over_its_quota_is_silent() {
        let tenants = service()
            .defaults(|route| route.tenants(Tenants::by(KeySelector::KeyPrefix("/".into()))));
        assert_incident(tenants, &Silence, |call| {
            rejects_if(call.key % 10 == 0 && call.second % 4 > 0)
        });
    }

    #[test]
    #[ignore = "simulations"]
    fn tenant_outage_pages() {
        let tenants = service()
            .defaults(|route| route.tenants(Tenants::by(KeySelector::KeyPrefix("/".into()))));
        assert_incident(tenants, &Page(UNHEALTHY, 8), |call| {
            fails_if(call.key % 10 == 0)
        });
    }

    #[test]
    #[ignore = "simulations"]
    fn hung_shard_pages() {
        assert_incident(service(), &Page(UNHEALTHY, 8), |call| {
            if call.key % 4 == 0 {
                (30 * SECOND, Err("timeout".into()))
            } else {
                OK
            }
        });
    }

    /// With one place, other members have taken the rest.
    #[test]
    #[ignore = "simulations"]
    fn load_shedding_is_silent_while_the_member_keeps_up() {
        for places in [1, 3] {
            assert_incident(service(), &Silence, move |call| {
                rejects_if(call.others >= places)
            });
        }
    }

    #[test]
    #[ignore = "simulations"]
    fn slow_tail_is_silent() {
        let adaptive = service().defaults(|route| route.adaptive(Adaptive::Enforce));
        assert_incident(adaptive, &Silence, |call| {
            (
                if call.offset % 10 == 0 {
                    20 * CALL
                } else {
                    CALL
                },
                Ok(()),
            )
        });
    }
}

/// The incidents with a poison record.
mod crashes {
    use super::*;

    const POISON: i64 = 4 * START as i64 + 40;

    /// Each of its attempts takes the dependency down for ten seconds.
    #[test]
    #[ignore = "simulations"]
    fn record_that_crashes_the_dependency_is_a_ticket() {
        let back_at = AtomicU64::new(0);
        let service =
            service().retry(Retry::exponential(SECOND).attempts(5, Exhausted::DeadLetter));
        assert_incident(service, &Ticket("KeywayDeadLetter"), move |call| {
            if call.offset == POISON && call.second >= back_at.load(Relaxed) {
                back_at.store(call.second + 10, Relaxed);
            }
            fails_if(call.second < back_at.load(Relaxed))
        });
    }

    #[test]
    #[ignore = "simulations"]
    fn record_that_crashes_the_member_pages_only_without_the_ledger() {
        for (builder, expected) in [
            (service().remember_failures(), Ticket("KeywayDeadLetter")),
            (service(), Page("KeywayMemberRestarts", 9)),
        ] {
            let crashes = Arc::new(AtomicU64::new(0));
            let crashed = Arc::clone(&crashes);
            let respond = move |call: Call| {
                crashed.fetch_add((call.offset == POISON).into(), Relaxed);
                if call.offset == POISON {
                    (3_600 * SECOND, Ok(()))
                } else {
                    OK
                }
            };
            let supervise = |member: &mut Recording| {
                if crashes.swap(0, Relaxed) > 0 {
                    member.engine.crash();
                }
            };
            play(builder, 12, respond, supervise).assert_alerts(&expected);
        }
    }
}
