//! What exists only for programs that were written against a release. Neither the engine nor a simulator uses it:
//! `clippy.toml` forbids that.

#![allow(clippy::disallowed_methods, clippy::disallowed_types)]

mod commands;
mod config;
mod events;
mod renamed;

pub use self::commands::Command;
pub use self::config::{CoreConfig, RouteConfig};
pub use self::events::{Finished, Report, Sent};
pub use self::renamed::{Lens, Pace, Survey, Tally, Turn, Whose};
