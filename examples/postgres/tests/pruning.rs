//! The SQL functions alone, with a former owner's claim forced into a prune.

use std::thread;

use keyway_tests::postgres::Postgres;
use tokio_postgres::error::SqlState;

use crate::schema::{Schema, prune, prune_range};

use Claim::{Duplicate, Retry, Skip};

const CLAIMS: [&str; 6] = [
    "SELECT 1 WHERE (keyway_receipts('{claim_optimistically,log,5}'))[1] = 'new'",
    "SELECT 1 WHERE (keyway_receipts('{claim_optimistically,log,log,5,4}'))[1] = 'new'",
    "SELECT 1 WHERE (keyway_receipts('{claim,log,5}'))[1] = 'new'",
    "SELECT 1 WHERE (keyway_receipts('{claim,log,log,5,4}'))[1] = 'new'",
    "SELECT 1 WHERE claim('log', 5)",
    "SELECT * FROM claim_batch('{log}', '{5}')",
];

/// The result of claiming a record that is already applied.
#[derive(Debug, PartialEq)]
enum Claim {
    Skip,
    Retry,
    Duplicate,
}

/// Returns the result for each isolation level, from the weakest. The zombie's transaction begins before the prune commits.
/// `start` is the offset from which the group has read.
fn race(
    schema: &Schema<'_>,
    claim: &str,
    start: i64,
    has_floor: bool,
    is_blocked: bool,
) -> [Claim; 3] {
    let (owner, zombie) = (schema.session(), schema.session());
    ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"].map(|level| {
        schema.query("DELETE FROM floors; DELETE FROM receipts; DELETE FROM receipt_ranges");
        if has_floor {
            schema.query(&prune_range("log", start, 2));
        }
        let begin = format!("BEGIN ISOLATION LEVEL {level}");
        let first = owner.query(&format!("{begin}; {claim}; COMMIT")).unwrap();
        assert_eq!(first.len(), 1, "a new record is claimed");
        if !has_floor {
            schema.query("DELETE FROM floors");
        }

        let pid = &zombie
            .query(&format!("{begin}; SELECT pg_backend_pid()"))
            .unwrap()[0];
        owner
            .query(&format!("BEGIN; {}", prune_range("log", start, 6)))
            .unwrap();
        let resume = || zombie.query(&format!("{claim}; COMMIT"));
        let result = thread::scope(|scope| {
            let blocked = is_blocked.then(|| scope.spawn(resume));
            if is_blocked {
                schema.until(&format!("pg_blocking_pids({pid}) <> '{{}}'"));
            }
            owner.query("COMMIT").unwrap();
            blocked.map_or_else(resume, |claim| claim.join().unwrap())
        });
        match result {
            Ok(claimed) if claimed.is_empty() => Skip,
            Ok(_) => Duplicate,
            Err(error) => {
                assert_eq!(error.code(), Some(&SqlState::T_R_SERIALIZATION_FAILURE));
                zombie.query(&format!("ROLLBACK; {begin}")).unwrap();
                assert!(resume().unwrap().is_empty(), "the retry skips the record");
                Retry
            }
        }
    })
}

#[test]
fn claim_during_prune_is_no_duplicate() {
    let schema = Schema::create(Postgres::shared());
    for (start, has_floor) in [(0, false), (0, true), (1, false), (1, true)] {
        for is_blocked in [false, true] {
            for claim in CLAIMS {
                assert_eq!(
                    race(&schema, claim, start, has_floor, is_blocked),
                    [Skip, Retry, Retry]
                );
            }
        }
    }
}

#[test]
fn reading_floor_within_insert_duplicates() {
    let schema = Schema::create(Postgres::shared());
    let claim = "INSERT INTO receipts SELECT log, 5 FROM floors WHERE floor <= 5
                 ON CONFLICT DO NOTHING RETURNING *";
    assert_eq!(
        race(&schema, claim, 0, true, true),
        [Duplicate, Duplicate, Duplicate]
    );
}

#[test]
fn reading_floor_without_lock_duplicates() {
    let schema = Schema::create(Postgres::shared());
    schema.query(
        "CREATE OR REPLACE FUNCTION lock_floors(logs text[]) RETURNS void AS '' LANGUAGE sql",
    );
    for is_blocked in [false, true] {
        for claim in CLAIMS {
            assert_eq!(
                race(&schema, claim, 0, true, is_blocked),
                [Skip, Duplicate, Duplicate]
            );
        }
    }
}

#[test]
fn floor_only_rises_and_covers_only_its_log() {
    let positions = "'{a,a,a,b,b,c,c}'::text[], '{9,10,11,3,4,6,7}'::bigint[]";
    for claimed in [
        format!("claim_batch({positions}) AS it (log, number)"),
        format!("unnest({positions}) AS it (log, number) WHERE claim(log, number)"),
    ] {
        let schema = Schema::create(Postgres::shared());
        schema.query("SELECT claim('a', 9), claim('a', 10), claim('b', 3)");
        for (log, committed) in [("a", 10), ("a", 4), ("c", 7)] {
            schema.query(&prune_range(log, 0, committed));
        }
        let claimed = schema.query(&format!("SELECT log || number FROM {claimed} ORDER BY 1"));
        assert_eq!(claimed, ["a11", "b4", "c7"]);
    }
}

#[test]
fn backlog_is_pruned_in_steps() {
    let schema = Schema::create(Postgres::shared());
    schema.query("SELECT claim_batch('{a,a,a,a}', '{1,100000,100001,900000}')");
    for remaining in ["2", "1", "0"] {
        schema.query(&prune(0, 1_000_000, 0, 0..0));
        assert_eq!(schema.query("SELECT count(*) FROM receipts"), [remaining]);
    }
}

/// Whatever is pruned in whatever order, exactly the offsets that were claimed or committed count as applied.
#[test]
fn ranges_match_a_model() {
    const OFFSETS: usize = 40;
    let schema = Schema::create(Postgres::shared());
    for seed in 0..50 {
        let (mut random, mut applied) = (fastrand::Rng::with_seed(seed), [false; OFFSETS]);
        for _ in 0..12 {
            let low = random.usize(..OFFSETS);
            let high = OFFSETS.min(low + random.usize(..8));
            applied[low..high].fill(true);
            schema.query(&if random.bool() {
                prune_range(seed, low, high)
            } else {
                format!("SELECT claim('{seed}', n) FROM generate_series({low}, {high} - 1) AS n")
            });
            let claims = format!(
                "BEGIN; SELECT claim('{seed}', n) FROM generate_series(0, {OFFSETS} - 1) AS n; ROLLBACK"
            );
            assert_eq!(
                schema.query(&claims),
                applied.map(|it| if it { "f" } else { "t" }),
                "seed {seed}"
            );
        }
    }
}

#[test]
fn gap_closes_when_full_or_deleted() {
    let schema = Schema::create(Postgres::shared());
    let floor_after = |low, high, log_start| {
        schema.query(&prune(low, high, log_start, 0..0));
        schema.query("SELECT floor || ' ' || (SELECT count(*) FROM receipts) FROM floors")
    };
    schema.query("SELECT claim('a', n) FROM generate_series(0, 19) AS n WHERE n <> 12");
    assert_eq!(floor_after(5, 10, 0), ["10 9"]);
    assert_eq!(floor_after(15, 20, 0), ["10 4"]);
    assert_eq!(floor_after(15, 20, 15), ["20 0"]);
}
