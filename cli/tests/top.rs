//! `keyway top` before a running member, in a pipe and on a pseudo-terminal.

use std::fs::File;
use std::io::{Read, Write};

use rustix::fs::{Mode, OFlags, fcntl_setfl, open};
use rustix::io::{FdFlags, fcntl_setfd};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::tcgetattr;

use crate::common::served::Served;
use crate::common::{file, keyway, output, said, silent, until};

const STUCK: &str = "run --generate 1,1,1 --handler fail:1 --retry 1h,1,1h,9 --dead-letter dead";

#[test]
fn one_screen_shows_the_stuck_record_and_the_member_that_is_silent() {
    let (run, (_port, away)) = (Served::start(&mut keyway(STUCK)), silent());
    run.until("/troubles/0/attempt", 1);
    let address = &run.address;
    let shown = output(&format!(
        "top {address} http://{address}/status {away} --timeout 2s"
    ));
    let text = String::from_utf8(shown.stdout).unwrap();
    for part in [
        "keyway-run  1 member ",
        "! generated/0/0",
        "attempt 1/9",
        &format!("{away}: no answer"),
    ] {
        assert!(text.contains(part), "{part} in {text}");
    }
    assert_eq!(shown.status.code(), Some(1));
    let (code, text) = said(&format!("top http://ann:hunter2@{away}"), &[]);
    assert!(code == Some(2) && !text.contains("hunter2"), "{text}");
}

/// Opens a pseudo-terminal. Returns the user's side, which never blocks, and the program's.
fn terminal() -> (File, File) {
    let user = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
    fcntl_setfd(&user, FdFlags::CLOEXEC).unwrap();
    grantpt(&user).and_then(|()| unlockpt(&user)).unwrap();
    let flags = OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC;
    let program = open(ptsname(&user, Vec::new()).unwrap(), flags, Mode::empty()).unwrap();
    fcntl_setfl(&user, OFlags::NONBLOCK).unwrap();
    (user.into(), program.into())
}

#[test]
fn keys_retry_pause_and_give_up_and_the_terminal_is_given_back() {
    let token = file("0123456789abcdef");
    let admin = format!("--http-admin={}", token.path().display());
    let run = Served::start(keyway(STUCK).arg(&admin));
    let (mut user, program) = terminal();
    let modes = || tcgetattr(&program).unwrap().local_modes;
    let before = modes();
    let mut top = keyway(&format!("top {} --every 100ms", run.address));
    top.arg(&admin)
        .stdin(program.try_clone().unwrap())
        .stdout(program.try_clone().unwrap());
    let mut top = top.spawn().unwrap();
    for (keys, shown) in [
        ("", "attempt 1/9"),
        ("r", "attempt 2/9"),
        ("py", "left  paused"),
        ("py", "are resumed"),
        ("gy", "1 dead/h"),
        ("q", "\x1b[?1049l"),
    ] {
        user.write_all(keys.as_bytes()).unwrap();
        let mut screen = Vec::new();
        until(shown, || {
            // Ends with an error when there is nothing more for now.
            let _ = user.read_to_end(&mut screen);
            String::from_utf8_lossy(&screen)
                .contains(shown)
                .then_some(())
        });
    }
    assert!(top.wait().unwrap().success());
    assert_eq!(modes(), before);
}
