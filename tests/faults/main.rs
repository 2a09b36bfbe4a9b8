//! Kills, pauses and restarts the processes of a group's members, over a real broker. The judge reads their event logs.
//!
//! | module | faults |
//! |---|---|
//! | `kills`, `riders`, `terms` | the `keyway` command: SIGKILL at random, with a rider, and 8 s after SIGTERM |
//! | `points` | `member` (the engine in a process of its own) kills itself at each labelled point |
//! | `paused` | a member is paused for longer than its session, and continues |
//! | `rounds` | all of these at random, from a seed, while records are fed |
//! | `exactly_once` | a `pipeline` of three members with an output for each record, under all of these faults (a short test, and a long one that is ignored by default) |
//! | `causal` | three members of `keyway run --causal` that process chains of records, and are killed and replaced |
//! | `folds` | a fold of `keyway-stages`: killed at each of its points, and rebalanced during a restore (short tests, and a long one that is ignored by default) |
//! | `nodes` | two members, while one of three nodes dies or is paused (long, and ignored by default) |
//!
//! | variable | effect |
//! |---|---|
//! | `KEYWAY_FAULT_ROUNDS` | the number of rounds, and of kills in `kills`: 3 by default, 1 in `causal` and `exactly_once` |
//! | `KEYWAY_FAULT_RECORDS` | the records of a round of `exactly_once`: 2,000 by default, 200,000 in the long test |
//! | `KEYWAY_FAULT_SEED` | the seed of a run to repeat. Each run prints its own |

mod causal;
mod crew;
mod exactly_once;
mod folds;
mod kills;
mod nodes;
mod paused;
mod pipeline;
mod points;
mod riders;
mod rounds;
mod terms;
