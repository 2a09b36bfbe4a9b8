//! Kills, pauses and restarts member processes on a real broker, and checks the guarantees against their event logs.
//! Signals and session timeouts need the wall clock.
//!
//! | module | faults |
//! |---|---|
//! | `kills`, `riders`, `sigterm` | the `keyway` command: SIGKILL at random, with a rider, and 8 s after SIGTERM |
//! | `stuck_key` | the README's scenario, with one key that keeps failing: SIGKILL under load |
//! | `crash_points` | `member` (the engine in its own process) kills itself at each crash point |
//! | `paused` | a member is paused for longer than its session, and then resumes |
//! | `rounds` | all of these at random, from a seed, while records keep arriving |
//! | `exactly_once` | a `pipeline` of three members with an output for each record, under all of these faults (a short test, and a long one that is ignored by default) |
//! | `pipelining` | keys that run ahead of their outputs, under rejected outputs, timeouts, a broker's restart and SIGKILLs |
//! | `outages` | members that can't write or are cut off, while others join and leave (short tests, and a long one on three brokers) |
//! | `stream_time` | the README's rider supplier through SIGKILLs, rebalances and idle restarts |
//! | `causal` | three members of `keyway run --causal` that process chains of records, and are killed and replaced, in both scopes and commit modes. Senders with `per_key` beside their reader. One member on a backlog: two SIGKILLs |
//! | `folds` | a fold of `keyway-stages`: killed at each crash point, and rebalanced during a restore (short tests, and a long one that is ignored by default) |
//! | `recipes` | re-keying, copying, the manual's join and wakes of `keyway-stages`, on a backlog: two SIGKILLs each |
//! | `deferred_keys` | members with deferred keys, killed while those fail and while they catch up: plain, in transactions, and with a fold |
//! | `latest_wins` | `keyway run --latest-wins` against an HTTP service: five SIGKILLs for each round |
//! | `poison` | records that kill members with a failure ledger, beside other features (two cases, and more that are ignored by default), and SIGKILLs of a healthy one |
//! | `nodes` | two members, while one of three brokers is killed or paused (long, and ignored by default) |
//! | `isolation` | one of three brokers is isolated from the others: the coordinator of a causal group or of a merge's upstream stage, and any broker at random (long) |
//!
//! | variable | effect |
//! |---|---|
//! | `KEYWAY_FAULT_ROUNDS` | the number of rounds, and of kills in `kills`: 3 by default, 1 in `causal`, `deferred_keys`, `latest_wins`, `exactly_once` and `isolation` |
//! | `KEYWAY_FAULT_RECORDS` | the records per round of `exactly_once`: 2,000 by default, 200,000 in the long test. The backlog of `recipes` and `causal`: 20,000 |
//! | `KEYWAY_FAULT_SEED` | another seed than the test's fixed one. Each run prints its seed |
//! | `KEYWAY_GROUP_PROTOCOL` | limits the protocols that a seed draws from, so repeat a run with the same value |

// check: soak
mod causal;
mod crash_points;
// check: soak
mod deferred_keys;
// check: consumer-protocol
// check: soak
// check: overlap
mod exactly_once;
mod fleet;
// check: overlap
mod folds;
mod isolation;
// check: consumer-protocol
// check: soak
mod kills;
// check: soak
mod latest_wins;
mod nodes;
// check: consumer-protocol
// check: overlap
mod outages;
mod paused;
mod pipeline;
mod pipelining;
mod poison;
mod recipes;
// check: consumer-protocol
mod riders;
// check: consumer-protocol
// check: soak
mod rounds;
// check: consumer-protocol
mod sigterm;
// check: consumer-protocol
mod stream_time;
// check: consumer-protocol
mod stuck_key;
