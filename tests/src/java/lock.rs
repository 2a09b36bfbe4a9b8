//! An inter-process lock, held as long as a file is open.

use std::fs::File;
use std::io;
use std::path::Path;

/// Waits for the lock at `path`. It is released when the returned file is dropped or this process exits.
pub(crate) fn exclusive(path: &Path) -> File {
    let file = File::create(path)
        .unwrap_or_else(|error| panic!("{} can't be written: {error}", path.display()));
    while let Err(error) = file.lock() {
        assert_eq!(
            error.kind(),
            io::ErrorKind::Interrupted,
            "{} can't be locked: {error}",
            path.display()
        );
    }
    file
}
