//! The points at which a member of the fault suite kills its own process.

use std::fmt;
use std::str::FromStr;

/// A point of a record's or a partition's life. The process dies there before anybody outside has seen the next step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Point {
    /// After the line `start` is written, and before the handler is called.
    BeforeHandler,
    /// After the line `done` is written, and before the engine is told.
    AfterHandler,
    /// After a commit is made, and before it is sent.
    BeforeCommit,
    /// After the broker has answered a commit, and before the engine is told.
    AfterCommit,
    /// After the member is told of a revoke, and before it gives the partition back.
    Revoked,
    /// After the group's commits are restored, and before the partition is assigned to the client.
    Assigned,
    /// After a broker has taken a batch of a transaction, and before the engine is told.
    WithinSends,
    /// After a transaction has sent its offsets, and before its commit.
    AfterOffsets,
    /// While a fold's store writes what was committed.
    WithinStore,
    /// After a restore has written to a fold's store, and before it is over.
    WithinRestore,
}

impl Point {
    /// All points of a member with a plain handler.
    pub const ALL: [Point; 6] = [
        Point::BeforeHandler,
        Point::AfterHandler,
        Point::BeforeCommit,
        Point::AfterCommit,
        Point::Revoked,
        Point::Assigned,
    ];

    /// All points of a member with a fold. A death after the commit leaves the next restore something to read.
    pub const OF_FOLDS: [Point; 6] = [
        Point::AfterHandler,
        Point::WithinSends,
        Point::AfterOffsets,
        Point::WithinStore,
        Point::AfterCommit,
        Point::WithinRestore,
    ];

    fn name(self) -> &'static str {
        match self {
            Point::BeforeHandler => "before-handler",
            Point::AfterHandler => "after-handler",
            Point::BeforeCommit => "before-commit",
            Point::AfterCommit => "after-commit",
            Point::Revoked => "revoked",
            Point::Assigned => "assigned",
            Point::WithinSends => "within-sends",
            Point::AfterOffsets => "after-offsets",
            Point::WithinStore => "within-store",
            Point::WithinRestore => "within-restore",
        }
    }
}

/// The point at which a process dies, and at which visit: `after-commit:3` is the third.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Doom {
    /// The point.
    pub at: Point,
    /// The number of the visit, from 1.
    pub time: u64,
}

impl fmt::Display for Doom {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.at.name(), self.time)
    }
}

impl FromStr for Doom {
    type Err = String;

    fn from_str(text: &str) -> Result<Doom, String> {
        let (name, time) = text.split_once(':').ok_or("no time")?;
        let at = Point::ALL
            .into_iter()
            .chain(Point::OF_FOLDS)
            .find(|point| point.name() == name);
        Ok(Doom {
            at: at.ok_or_else(|| format!("no point is called {name}"))?,
            time: time.parse().map_err(|_| format!("{time} is no time"))?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Doom, Point};

    #[test]
    fn what_is_written_is_read() {
        for at in Point::ALL {
            let doom = Doom { at, time: 3 };
            assert_eq!(doom.to_string().parse(), Ok(doom));
        }
        assert!("somewhere:1".parse::<Doom>().is_err());
    }
}
