//! What `Failure::connection` costs a record whose host refuses every connection.

use keyway::{Circuit, Exhausted, Failure, Record, Retry};

use super::world::{SECOND, base_builder, committed_offset, engine};

#[test]
fn refusals_use_attempts_only_while_other_hosts_respond() {
    let builder = base_builder()
        .retry(Retry::every(SECOND).attempts(3, Exhausted::Skip))
        .circuit(Circuit::default());
    let mut engine = engine(builder.handler(|record: &Record| match record.key() {
        Some(b"dead") => Err(Failure::connection(true, "refused")),
        _ => Ok(()),
    }));
    engine.feed("t", 0, "dead", "v").advance(300 * SECOND);
    assert_eq!(committed_offset(&engine, 0), Some(0));
    for _ in 0..5 {
        engine.feed("t", 0, "healthy", "v").advance(SECOND);
    }
    engine.advance(5 * SECOND);
    assert_eq!(committed_offset(&engine, 0), Some(6));
}
