//! What a user writes and reads in a first program.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use keyway::group::GroupError;
use keyway::{BuildError, CommitError, Output, StartError, StopReason};

#[test]
fn errors_from_main_print_their_message() {
    let timeout = GroupError::Hidden {
        from: Vec::new(),
        within: Duration::from_secs(1),
    };
    let errors: [Box<dyn Error>; 5] = [
        BuildError::TwoRiders.into(),
        StartError::Workers("no memory".to_owned()).into(),
        StopReason::RuntimeBlocked.into(),
        CommitError::TimedOut.into(),
        timeout.into(),
    ];
    for error in errors {
        assert_eq!(format!("{error:?}"), error.to_string());
    }
}

#[test]
fn any_string_names_a_topic() {
    let (owned, shared) = ("out".to_owned(), Arc::<str>::from("out"));
    let borrowed = (&owned, &shared);
    for output in [
        Output::to(borrowed.0),
        Output::to(borrowed.1),
        Output::to(owned),
        Output::to(shared),
    ] {
        assert_eq!(output, Output::to("out"));
    }
}

#[cfg(feature = "json")]
#[test]
fn test_output_decodes_json() {
    use super::world::{echo, with_handler};

    let mut engine = with_handler(echo);
    engine.feed("t", 0, "ann", "[1, 2]").run();
    let output = &engine.outputs()[0];
    assert_eq!(output.json::<Vec<u32>>(), Ok(vec![1, 2]));
    assert!(output.json::<String>().is_err());
}
