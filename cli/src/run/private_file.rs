//! Keeps the files of `--record` and `--events`, which hold records and keys, from other users.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use crate::output::error::CliError;

const OWNER_ONLY: u32 = 0o600;
const OTHERS: u32 = 0o007;

/// Restricts an existing file that is open to all users. One that is shared only with a group is so by choice, and a
/// device, a pipe or the log to which stdout or stderr is redirected is not ours to change.
pub(super) fn restrict(path: &Path) -> Result<(), CliError> {
    restrict_unless(path, &["/dev/stdout", "/dev/stderr"].map(Path::new))
}

fn restrict_unless(path: &Path, logs: &[&Path]) -> Result<(), CliError> {
    let restricted = fs::metadata(path).and_then(|file| {
        let mut logs = logs.iter().filter_map(|log| fs::metadata(log).ok());
        let is_log = logs.any(|log| (log.dev(), log.ino()) == (file.dev(), file.ino()));
        if file.is_file() && !is_log && file.permissions().mode() & OTHERS != 0 {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_log_keeps_its_mode() {
        let folder = tempfile::tempdir().expect("a folder");
        let (log, link) = (folder.path().join("log"), folder.path().join("stdout"));
        fs::write(&log, "").expect("written");
        fs::set_permissions(&log, Permissions::from_mode(0o644)).expect("our file");
        std::os::unix::fs::symlink(&log, &link).expect("linked");
        let mode_after = |logs: &[&Path]| {
            restrict_unless(&link, logs).expect("no error");
            fs::metadata(&log).expect("a file").permissions().mode() & 0o777
        };
        assert_eq!(mode_after(&[&log]), 0o644);
        assert_eq!(mode_after(&[]), OWNER_ONLY);
    }
}
