//! An inter-process lock, held as long as a file is open.
//!
//! The standard library's `File::lock` is newer than the oldest Rust version that this workspace supports.
#![allow(
    unsafe_code,
    reason = "flock(2) has no safe form in the standard library of our oldest Rust"
)]

use std::ffi::c_int;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::path::Path;

/// `LOCK_EX`, which has the same value on every system with flock.
const EXCLUSIVE: c_int = 2;

unsafe extern "C" {
    fn flock(descriptor: c_int, operation: c_int) -> c_int;
}

/// Waits for the lock at `path`. It is released when the returned file is dropped or this process exits.
pub(crate) fn exclusive(path: &Path) -> File {
    let file = File::create(path)
        .unwrap_or_else(|error| panic!("{} can't be written: {error}", path.display()));
    loop {
        // SAFETY: the descriptor belongs to `file`, which lives until after the call; flock takes no pointers.
        if unsafe { flock(file.as_raw_fd(), EXCLUSIVE) } == 0 {
            return file;
        }
        let error = io::Error::last_os_error();
        assert_eq!(
            error.kind(),
            io::ErrorKind::Interrupted,
            "{} can't be locked: {error}",
            path.display()
        );
    }
}
