//! Draws a scenario's traffic and member, and adds one kind of trouble.

use keyway_tests::random::Random;

use crate::scenario::{
    BadRecords, Batches, Breaker, Delay, Error, Interruption, Interruptions, Member, Outages,
    Pattern, Response, Scenario, Service, Traffic,
};

/// The settings of `keyway run --handler http:.. --dead-letter ..`.
pub(crate) const COMMAND: Member = Member {
    concurrency: 16,
    timeout: 30.0,
    backoff: 1.0,
    is_backoff_fixed: false,
    attempts: Some(5),
    is_strict: false,
    breaker: Some(Breaker::Command),
    limits_dead_letters: true,
    has_tenants: false,
    has_transactions: false,
    batches: None,
    remembers_failures: false,
    obeys_cancellation: false,
};

/// Returns a backlog for the command, with calls of 10 ms and no trouble.
pub(crate) fn backlog(seed: u64, records: usize, keys: usize) -> Scenario {
    Scenario {
        seed,
        traffic: Traffic {
            records,
            gap: 0.0,
            keys,
            tenants: 5,
            partitions: 1,
        },
        service: Service {
            latency: 0.01,
            noise: None,
            bad_records: None,
            outages: None,
        },
        member: COMMAND,
        interruptions: None,
        seconds: 7_200.0,
        lists_calls: false,
    }
}

pub(crate) fn bad_records(pattern: Pattern, error: Error, delay: Delay) -> Option<BadRecords> {
    Some(BadRecords {
        pattern,
        response: Response { error, delay },
        crash: None,
    })
}

pub(crate) fn one_outage(first_at: f64, length: f64, response: Response) -> Outages {
    Outages {
        first_at,
        length,
        length_of_last: length,
        every: 0.0,
        count: 1,
        ramp: 0.0,
        is_of_tenant: false,
        response,
    }
}

pub(crate) fn one_in(random: &mut Random, count: u64) -> bool {
    random.below(0..count) == 0
}

/// Draws tenants, transactions and batches for a member.
pub(crate) fn features(random: &mut Random, member: Member) -> Member {
    let has_tenants = one_in(random, 4);
    let batches = match random.pick(&[Batches::OnePerKey, Batches::SameLane]) {
        // `build` rejects this combination.
        Batches::SameLane if has_tenants => Batches::OnePerKey,
        batches => batches,
    };
    Member {
        has_tenants,
        has_transactions: one_in(random, 4),
        batches: one_in(random, 4).then_some(batches),
        ..member
    }
}

pub(crate) fn interruptions(random: &mut Random) -> Interruptions {
    Interruptions {
        kind: random.pick(&[
            Interruption::Restart,
            Interruption::Rebalance,
            Interruption::EagerRebalance,
        ]),
        every: random.pick(&[3.0, 7.0, 40.0]),
        count: random.pick(&[1, 2, 4]),
    }
}

/// Draws a scenario without trouble, whose records keep the member busy for at least half a minute where 600 suffice.
fn calm(seed: u64, random: &mut Random) -> Scenario {
    let attempts = random.pick(&[0, 2, 3, 3, 5, 5, 5, 10]);
    let breakers = [None, Some(Breaker::Library), Some(Breaker::Command)];
    let member = Member {
        concurrency: random.pick(&[4, 16, 16, 64]),
        timeout: random.pick(&[10.0, 30.0]),
        backoff: random.pick(&[0.1, 1.0, 1.0, 1.0]),
        is_backoff_fixed: one_in(random, 5),
        attempts: (attempts > 0).then_some(attempts),
        breaker: random.pick(&breakers),
        limits_dead_letters: one_in(random, 2),
        remembers_failures: one_in(random, 6),
        obeys_cancellation: one_in(random, 2),
        ..features(random, COMMAND)
    };
    let latency = random.pick(&[0.05, 0.2, 0.2, 1.2, 1.2, 3.0]);
    let keys = random.pick(&[5, 10, 20, 30, 200, 100_000]);
    let capacity = f64::from(member.concurrency).min(keys as f64 / 2.0) / latency;
    let (records, gap) = if one_in(random, 2) && capacity < 40.0 {
        ((30.0 * capacity).clamp(60.0, 600.0), 0.0)
    } else {
        let rate = (0.5 * capacity).min(random.pick(&[0.5, 3.0, 10.0]));
        ((60.0 * rate).max(30.0), 1.0 / rate)
    };
    Scenario {
        traffic: Traffic {
            records: records as usize,
            gap,
            keys,
            tenants: random.pick(&[3, 12]),
            partitions: random.pick(&[1, 4]),
        },
        service: Service {
            latency,
            ..backlog(seed, 0, 0).service
        },
        member,
        interruptions: one_in(random, 4).then_some(interruptions(random)),
        seconds: 600.0,
        ..backlog(seed, 0, 0)
    }
}

/// What goes wrong in a scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trouble {
    RandomFailures,
    BadRecords(Error),
    HangingRecords,
    RunOfBadRecords,
    CrashingRecord,
    CleanOutage,
    OutageBesideFailures,
    OutageBesideQuickFailures,
    OutageBesideBadRecords,
    GradualOutage,
    OutageAfterBriefOnes,
    OutageAtStart,
    OutageAtStartWithLongBackoffs,
    OutageOfTenant,
    BriefOutages,
    JoinInOutage,
}

impl Trouble {
    pub(crate) const ALL: [Self; 19] = [
        Self::RandomFailures,
        Self::BadRecords(Error::Plain),
        Self::BadRecords(Error::BadGateway),
        Self::BadRecords(Error::ConnectionLost),
        Self::BadRecords(Error::GiveUp),
        Self::HangingRecords,
        Self::RunOfBadRecords,
        Self::CrashingRecord,
        Self::CleanOutage,
        Self::OutageBesideFailures,
        Self::OutageBesideQuickFailures,
        Self::OutageBesideBadRecords,
        Self::GradualOutage,
        Self::OutageAfterBriefOnes,
        Self::OutageAtStart,
        Self::OutageOfTenant,
        Self::BriefOutages,
        Self::OutageAtStartWithLongBackoffs,
        Self::JoinInOutage,
    ];

    pub(crate) fn draw(self, seed: u64) -> Scenario {
        let index = Self::ALL.iter().position(|it| *it == self);
        let random = &mut Random::of(seed << 8 | index.expect("a listed kind") as u64);
        let mut scenario = calm(seed, random);
        let (records, service) = (scenario.traffic.records, &mut scenario.service);
        let delay = random.pick(&[Delay::None, Delay::None, Delay::Usual]);
        let plain = Response {
            error: Error::Plain,
            delay,
        };
        let share = Pattern::Share(random.pick(&[0.01, 0.03, 0.1, 0.2]));
        let first = records / 10;
        service.outages = self.outages(random);
        match self {
            Self::RandomFailures => service.noise = Some((random.pick(&[0.01, 0.05, 0.3]), plain)),
            Self::BadRecords(error) => service.bad_records = bad_records(share, error, delay),
            Self::HangingRecords => {
                service.bad_records = bad_records(share, Error::Plain, Delay::Timeout);
            }
            Self::RunOfBadRecords => {
                let length = records / random.pick(&[3, 10]);
                let error = random.pick(&[Error::Plain, Error::BadGateway]);
                service.bad_records = bad_records(Pattern::Run { first, length }, error, delay);
            }
            Self::CrashingRecord => {
                let (error, while_down) = random.pick(&[
                    (Error::Plain, Error::Plain),
                    (Error::BadGateway, Error::BadGateway),
                    (Error::ConnectionLost, Error::Refused),
                ]);
                let bad = bad_records(Pattern::Run { first, length: 1 }, error, Delay::None);
                let crash = Some((random.pick(&[1.5, 3.0]), while_down));
                service.bad_records = bad.map(|bad| BadRecords { crash, ..bad });
            }
            Self::OutageBesideFailures | Self::OutageBesideQuickFailures => {
                let delay = Delay::Usual;
                service.noise = Some((0.05, Response { delay, ..plain }));
                if self == Self::OutageBesideQuickFailures {
                    service.latency = 0.01;
                    (scenario.traffic.records, scenario.traffic.gap) = (600, 0.05);
                }
            }
            Self::OutageBesideBadRecords => {
                service.bad_records = bad_records(Pattern::Share(0.01), Error::Plain, delay);
            }
            Self::OutageAtStartWithLongBackoffs => {
                scenario.traffic.keys = random.pick(&[5, 8, 12]);
                scenario.member.backoff = random.pick(&[2.0, 8.0]);
                scenario.member.attempts = Some(random.pick(&[6, 10]));
            }
            Self::JoinInOutage => {
                scenario.interruptions = Some(Interruptions {
                    kind: Interruption::EagerRebalance,
                    every: 20.0,
                    count: 1,
                });
            }
            _ => {}
        }
        let last_outage = service.outages.map_or(0.0, |it| it.length_of_last);
        scenario.seconds += last_outage;
        scenario
    }

    fn outages(self, random: &mut Random) -> Option<Outages> {
        let (error, delay) = random.pick(&[
            (Error::Plain, Delay::None),
            (Error::Plain, Delay::Usual),
            (Error::Plain, Delay::Timeout),
            (Error::BadGateway, Delay::None),
            (Error::Bare503, Delay::None),
            (Error::Refused, Delay::None),
        ]);
        let usual = random.pick(&[10.0, 30.0, 30.0, 120.0, 300.0]);
        let length = if one_in(random, 25) { 3_600.0 } else { usual };
        let one = one_outage(10.0, length, Response { error, delay });
        Some(match self {
            Self::RandomFailures
            | Self::BadRecords(_)
            | Self::HangingRecords
            | Self::RunOfBadRecords
            | Self::CrashingRecord => return None,
            Self::CleanOutage
            | Self::OutageBesideFailures
            | Self::OutageBesideQuickFailures
            | Self::OutageBesideBadRecords
            | Self::JoinInOutage => one,
            Self::GradualOutage => Outages {
                first_at: 20.0,
                ramp: random.pick(&[2.0, 10.0, 18.0]),
                ..one
            },
            Self::OutageAfterBriefOnes => Outages {
                first_at: 2.0,
                length: 2.0,
                every: 2.7,
                count: 4,
                ..one
            },
            Self::OutageAtStart | Self::OutageAtStartWithLongBackoffs => Outages {
                first_at: 0.0,
                ..one
            },
            Self::OutageOfTenant => Outages {
                is_of_tenant: true,
                ..one_outage(10.0, length.min(300.0), one.response)
            },
            Self::BriefOutages => Outages {
                every: random.pick(&[3.0, 5.0, 10.0]),
                count: 8,
                ..one_outage(2.0, random.pick(&[0.05, 0.2, 0.5, 1.4]), one.response)
            },
        })
    }
}
