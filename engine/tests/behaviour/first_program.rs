//! What a user writes and reads in a first program.

use std::error::Error;
use std::time::Duration;

use keyway::group::GroupError;
use keyway::{BuildError, CommitError, StartError, StopReason};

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
