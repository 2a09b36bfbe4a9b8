//! Keeps the files of `--record` and `--events`, which hold records and keys, from other users.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use crate::output::error::CliError;

const OWNER_ONLY: u32 = 0o600;
const OTHERS: u32 = 0o007;

/// Restricts an existing file that is open to all users. One that is shared only with a group is so by choice, and a
/// device or a pipe is not ours to change.
pub(super) fn restrict(path: &Path) -> Result<(), CliError> {
    let restricted = fs::metadata(path).and_then(|file| {
        if file.is_file() && file.permissions().mode() & OTHERS != 0 {
            fs::set_permissions(path, Permissions::from_mode(OWNER_ONLY))?;
        }
        Ok(())
    });
    restricted.map_err(|error| {
        CliError::BadInput(format!(
            "{} is open to all users, and its mode can't be changed: {error}. Run chmod o= on it, or name another file",
            path.display()
        ))
    })
}
