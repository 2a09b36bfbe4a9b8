//! The status says when the size of transactions limits the rate.

use keyway::{CommitMode, Output, Record};

use super::status_helpers::json_of;
use super::world::{SECOND, base_builder, engine};

#[test]
fn status_shows_the_size_limit() {
    for (records, is_limited) in [(2, false), (2_000, true)] {
        let builder = base_builder()
            .memory_budget(16 << 20)
            .commit_mode(CommitMode::Transactional(SECOND / 10));
        let mut engine = engine(builder.handler(|_: &Record| Output::to("out").value([0; 1_000])));
        engine
            .hold_commits(true)
            .feed_all("t", 0, vec![("a", ""); records]);
        let status = json_of(engine.advance(SECOND), "/status");
        assert_eq!(status["limits"]["transaction_limited"], is_limited);
        assert_eq!(
            status["waits"].to_string().contains("memory_budget"),
            is_limited
        );
        let status = json_of(engine.hold_commits(false).advance(5 * SECOND), "/status");
        assert_eq!(status["limits"]["transaction_limited"], false);
    }
}
