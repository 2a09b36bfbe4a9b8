//! The changelog format, and schema evolution of state.

use keyway::{Output, Reason};
use keyway_stages::changelog::{BadEntry, Entry};
use keyway_stages::{Fault, Json, Stage, State, Step, Utf8, json};

use crate::words::*;

#[test]
fn golden_bytes() {
    let plain = Entry {
        schema: 0x0102,
        offset: 0x0304,
        wake: None,
        state: b"{}",
    };
    let waking = Entry {
        wake: Some(1_767_225_600_000),
        ..plain
    };
    let cases: [(_, &[u8]); 2] = [
        (plain, b"\x01\x01\x02\0\0\0\0\0\0\x03\x04{}"),
        (
            waking,
            b"\x02\x01\x02\0\0\0\0\0\0\x03\x04\0\0\x01\x9b\x76\xda\xa8\x00{}",
        ),
    ];
    for (entry, bytes) in cases {
        assert_eq!(entry.to_bytes(), bytes);
        assert_eq!(Entry::read(bytes), Ok(entry));
        for truncated_len in 0..bytes.len() - 2 {
            assert_eq!(
                Entry::read(&bytes[..truncated_len]),
                Err(BadEntry::Truncated)
            );
        }
    }
    assert_eq!(Entry::read(&[3; 30]), Err(BadEntry::UnknownFormat));
    assert_eq!(
        Entry::read(b"\x01\0\0\x80\0\0\0\0\0\0\0"),
        Err(BadEntry::NegativeOffset)
    );

    let mut test = application_of(joining_stage()).test();
    let written = test
        .send_words("a", "keep x")
        .run()
        .cluster()
        .records(STATE.name());
    assert_eq!(written[0].key().unwrap(), b"a");
    assert_eq!(
        written[0].value().unwrap(),
        b"\x01\0\x01\0\0\0\0\0\0\0\x01x"
    );
}

const PARTITIONS_HEADER: &str = "keyway.partitions";

#[test]
fn entries_carry_the_partition_count() {
    let mut test = application_of(joining_stage()).test_with_partitions(3);
    test.send_words("a", "x")
        .run()
        .send_words("a", "clear")
        .run();
    let written = test.cluster().records(STATE.name());
    let counts = written
        .iter()
        .map(|record| record.header_text(PARTITIONS_HEADER));
    assert_eq!(Vec::from_iter(counts), [Some("3"); 2]);
}

#[test]
fn missing_partition_count_is_adopted() {
    let mut test = application_of(joining_stage()).test();
    test.send_words("a", "x").run();
    let old = Entry {
        schema: 1,
        offset: 0,
        wake: None,
        state: b"old",
    };
    let without_header = Output::to(STATE.name()).key("a").value(old.to_bytes());
    test.cluster().send(without_header);
    assert_eq!(
        test.crash(STAGE).send_words("a", "Y").run().emitted_texts(),
        ["oldY"]
    );
}

#[test]
fn changed_partition_count_stops_stage() {
    for with_entry in 0..2 {
        let mut test = application_of(joining_stage()).test_with_partitions(2);
        let tombstone = Output::to(STATE.name()).partition(with_entry).key("a");
        test.cluster()
            .send(tombstone.header(PARTITIONS_HEADER, "1"));
        let error = test.crash(STAGE).try_run().unwrap_err();
        assert!(
            matches!(
                error.fault(),
                Fault::SourceRepartitioned {
                    built_with: 1,
                    has: 2,
                    ..
                }
            ),
            "{error}"
        );
        assert!(error.to_string().contains("may be wrong"), "{error}");
    }
}

#[test]
fn foreign_record_stops_stage_unquoted() {
    let foreign = Output::to(STATE.name()).value("secret");
    for (record, expected_error) in [
        (foreign.clone(), BadEntry::BadKey),
        (
            foreign.clone().header(PARTITIONS_HEADER, "secret"),
            BadEntry::BadHeader,
        ),
        (foreign.key("secret"), BadEntry::UnknownFormat),
    ] {
        let mut test = application_of(joining_stage()).test();
        test.cluster().send(record);
        let stop = test.crash(STAGE).try_run().unwrap_err();
        assert!(
            matches!(stop.fault(), Fault::BadEntry { offset: 0, error, .. } if *error == expected_error)
        );
        assert!(!stop.to_string().contains("secret"));
    }
}

fn upgrade(schema: u16, bytes: &[u8]) -> Result<String, Reason> {
    Ok(format!("({schema}:{})", bytes.escape_ascii()))
}

#[test]
fn old_schema_upgrades_new_schema_stops() {
    const NEXT: State<Utf8> = STATE.schema(2, upgrade);
    let mut test = application_of(joining_stage()).test();
    test.send_words("a", "x")
        .run()
        .redeploy(application_of(Stage::named(STAGE).fold(WORDS, NEXT, join)));
    assert_eq!(
        test.send_words("a", "keep y z")
            .run()
            .state(&NEXT, "a")
            .unwrap(),
        "(1:x)yz"
    );
    let error = test
        .redeploy(application_of(joining_stage()))
        .try_run()
        .unwrap_err();
    assert!(matches!(
        error.fault(),
        Fault::NewerSchema {
            found: 2,
            known: 1,
            ..
        }
    ));
}

#[test]
fn unreadable_state_stops_the_stage() {
    const COUNT: State<Json<u64>> = State::new(STATE.name(), json());
    let counting = Stage::named(STAGE).fold(WORDS, COUNT, |count, _| Step::to(count + 1));
    let mut test = application_of(joining_stage()).test();
    test.send_words("a", "x")
        .run()
        .redeploy(application_of(counting.configure(dead_letter_after(1))));
    let error = test.send_words("a", "y").try_run().unwrap_err();
    assert!(matches!(error.fault(), Fault::UnreadableState { .. }));
    assert_eq!(test.engine(STAGE).dead_letters(), []);
}

/// The offsets move far beyond the changelog's last entry, which must not look like a loss.
#[test]
fn quiet_fold_is_never_stopped() {
    let plain = application_of(joining_stage());
    for application in [plain.clone().causal(keyway::Causal::default()), plain] {
        let mut test = application.clone().test_with_partitions(2);
        test.send_words("a", "x").run();
        for _ in 0..3 {
            test.send_words("a", "keep keep").run().crash(STAGE).run();
            test.engine(STAGE)
                .revoke("words", 0)
                .lose("words", 1)
                .run()
                .assign("words", 0)
                .assign("words", 1);
            test.advance(31 * 24 * 3_600 * SECOND);
            assert_eq!(test.engine(STAGE).status().troubles, []);
            test.redeploy(application.clone());
        }
        assert_eq!(test.send_words("a", "y").run().state_of("a"), "xy");
    }
}
