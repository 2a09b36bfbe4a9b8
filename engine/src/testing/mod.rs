//! Tools for testing your handlers and settings: the engine without a broker, and a broker inside the process.
//!
//! - [`TestEngine`] is the engine itself over a log in memory, with a clock that the test moves. It opens no socket and never
//!   sleeps: a test of retries that span an hour takes a millisecond, and does the same in every run. Start here.
//! - [`TestCluster`] runs several test engines on one log, so that one engine can consume another's outputs.
//! - [`MockBroker`] is librdkafka's broker inside the process. Use it to test a whole program, with real threads and real time.
//!
//! The first two need the cargo feature `test-kit`, which is on by default.
//!
//! # Testing a handler
//!
//! ```
//! use keyway::testing::TestEngine;
//! use keyway::{Builder, ClientConfig, Keyway, Outcome, Record};
//!
//! // The application. A function of its own makes the builder, so that tests and production use the same settings.
//! fn charge(record: &Record) -> Result<Outcome, std::str::Utf8Error> {
//!     let order = std::str::from_utf8(record.value().unwrap_or_default())?;
//!     Ok(match order {
//!         "test order" => Outcome::Skip,
//!         "declined" if record.attempt() < 3 => Outcome::Failed("declined".into()),
//!         _ => Outcome::Done,
//!     })
//! }
//!
//! fn billing(client: ClientConfig) -> Builder {
//!     Keyway::builder(client).group("billing").topics(["orders"]).handler(charge)
//! }
//!
//! // Its test.
//! use std::time::Duration;
//!
//! let mut engine = TestEngine::new(billing(ClientConfig::new()))?;
//! engine.feed("orders", 0, "ann", "declined");
//! engine.feed("orders", 0, "ann", "book");
//! engine.feed("orders", 0, "bob", "test order");
//! engine.run();
//! assert_eq!(engine.order_of("ann"), [0], "the book waits behind the order that was declined");
//! engine.advance(Duration::from_secs(5));
//! assert_eq!(engine.order_of("ann"), [0, 0, 0, 1]);
//! assert_eq!(engine.committed("orders", 0).map(|commit| commit.offset), Some(3));
//! # Ok::<(), keyway::BuildError>(())
//! ```
//!
//! # Outputs
//!
//! ```
//! # use keyway::testing::TestEngine;
//! # use keyway::{ClientConfig, Keyway, Output, Record};
//! let mut engine = TestEngine::new(
//!     Keyway::builder(ClientConfig::new())
//!         .group("g")
//!         .topics(["orders"])
//!         .handler(|record: &Record| Output::to("invoices").key_of(record).value("due")),
//! )?;
//! engine.feed("orders", 0, "ann", "book").run();
//! assert_eq!(engine.outputs()[0].topic, "invoices");
//! # Ok::<(), keyway::BuildError>(())
//! ```
//!
//! # Failures and dead letters
//!
//! ```
//! # use keyway::testing::TestEngine;
//! # use keyway::{ClientConfig, DeadLetters, Exhausted, Keyway, Record, Retry, decode};
//! # use std::time::Duration;
//! let mut engine = TestEngine::new(
//!     Keyway::builder(ClientConfig::new())
//!         .group("g")
//!         .topics(["t"])
//!         .handler(decode::value(decode::Utf8, |_: &Record, order: String| match order.as_str() {
//!             "unpaid" => Err("not paid"),
//!             _ => Ok(()),
//!         }))
//!         .retry(Retry::every(Duration::from_secs(60)).attempts(3, Exhausted::DeadLetter))
//!         .dead_letters(DeadLetters::headers("t.dead")),
//! )?;
//! engine.feed("t", 0, "ann", "unpaid").feed("t", 0, "bob", b"\xff");
//! engine.run();
//! assert_eq!(engine.dead_letters().len(), 1, "a record that can't be decoded is not tried again");
//! engine.advance(Duration::from_secs(120));
//! let letter = &engine.dead_letters()[1];
//! assert_eq!(letter.header("keyway.dlq.error"), Some("not paid"));
//! assert_eq!(letter.header("keyway.dlq.attempts"), Some("3"));
//! # Ok::<(), keyway::BuildError>(())
//! ```
//!
//! # Crashes
//!
//! ```
//! # use keyway::testing::TestEngine;
//! # use keyway::{ClientConfig, Keyway, Outcome, Record};
//! # use std::time::Duration;
//! let mut engine = TestEngine::new(
//!     Keyway::builder(ClientConfig::new()).group("g").topics(["t"]).handler(|record: &Record| {
//!         match record.key() {
//!             Some(b"poison") => Outcome::Failed("the dependency is down".into()),
//!             _ => Outcome::Done,
//!         }
//!     }),
//! )?;
//! engine.feed_all("t", 0, [("poison", "a"), ("good", "b"), ("good", "c")]);
//! engine.advance(Duration::from_millis(1500));
//! let commit = engine.committed("t", 0).expect("a commit each second");
//! assert_eq!(commit.offset, 0, "the lowest incomplete record");
//! assert_eq!(commit.map.hole_count(), 1, "the two good ones are known to be complete");
//!
//! let before = engine.attempts().len();
//! engine.crash().run();
//! let again: Vec<_> = engine.attempts()[before..].iter().map(|attempt| attempt.id.offset).collect();
//! assert_eq!(again, [0]);
//! # Ok::<(), keyway::BuildError>(())
//! ```

pub(crate) mod memory;
pub(crate) mod mock;

#[cfg(feature = "test-kit")]
pub(crate) mod engine;
pub(crate) mod faults;
mod journal;
mod letters;
pub(crate) mod log;
mod member;
pub(crate) mod outputs;
mod topics;

#[cfg(feature = "test-kit")]
pub use self::engine::{TestCluster, TestEngine};
pub use self::journal::{Attempt, AttemptOutcome};
pub use self::letters::TestLetter;
pub use self::log::{Commit, TestRecord};
pub use self::outputs::TestOutput;
pub use crate::testing::memory::topic_id;
pub use crate::testing::mock::{MockBroker, MockError, MockFault, MockRequest};
