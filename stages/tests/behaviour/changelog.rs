//! The bytes of a changelog, and changes of a state's schema.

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
        for cut in 0..bytes.len() - 2 {
            assert_eq!(Entry::read(&bytes[..cut]), Err(BadEntry::Truncated));
        }
    }
    assert_eq!(Entry::read(&[3; 30]), Err(BadEntry::UnknownFormat));
    assert_eq!(
        Entry::read(b"\x01\0\0\x80\0\0\0\0\0\0\0"),
        Err(BadEntry::NegativeOffset)
    );

    let mut test = alone(joining()).test();
    let written = test
        .say("a", "keep x")
        .run()
        .cluster()
        .records(STATE.name());
    assert_eq!(written[0].key().unwrap(), b"a");
    assert_eq!(
        written[0].value().unwrap(),
        b"\x01\0\x01\0\0\0\0\0\0\0\x01x"
    );
}

#[test]
fn a_foreign_record_stops_the_stage_and_is_not_quoted() {
    let foreign = Output::to(STATE.name()).value("secret");
    for (record, flaw) in [
        (foreign.clone(), BadEntry::BadKey),
        (foreign.key("secret"), BadEntry::UnknownFormat),
    ] {
        let mut test = alone(joining()).test();
        test.cluster().send(record);
        let stop = test.crash(STAGE).try_run().unwrap_err();
        assert!(matches!(stop.fault(), Fault::BadEntry { offset: 0, error, .. } if *error == flaw));
        assert!(!stop.to_string().contains("secret"));
    }
}

fn upgrade(schema: u16, bytes: &[u8]) -> Result<String, Reason> {
    Ok(format!("({schema}:{})", bytes.escape_ascii()))
}

#[test]
fn an_older_schema_is_upgraded_once_and_a_newer_one_stops_the_stage() {
    const NEXT: State<Utf8> = STATE.schema(2, upgrade);
    let mut test = alone(joining()).test();
    test.say("a", "x")
        .run()
        .redeploy(alone(Stage::named(STAGE).fold(WORDS, NEXT, join)));
    assert_eq!(
        test.say("a", "keep y z").run().state(&NEXT, "a").unwrap(),
        "(1:x)yz"
    );
    let error = test.redeploy(alone(joining())).try_run().unwrap_err();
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
fn a_state_that_can_not_be_read_stops_the_stage_and_makes_no_dead_letters() {
    const COUNT: State<Json<u64>> = State::new(STATE.name(), json());
    let counting = Stage::named(STAGE).fold(WORDS, COUNT, |count, _| Step::to(count + 1));
    let mut test = alone(joining()).test();
    test.say("a", "x")
        .run()
        .redeploy(alone(counting.configure(dead_after(1))));
    let error = test.say("a", "y").try_run().unwrap_err();
    assert!(matches!(error.fault(), Fault::UnreadableState { .. }));
    assert_eq!(test.engine(STAGE).dead_letters(), []);
}
