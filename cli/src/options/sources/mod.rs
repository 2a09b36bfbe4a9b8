//! Merges the configuration file, the environment and the command line into the options of `keyway run`.
//!
//! Each option is defined once, for the command line. The file and the environment only supply strings for it, and the
//! same parser reads them all.
//!
//! ```text
//!   defaults < KEYWAY_DEFAULT_* < file < KEYWAY_* < command line     a `Layer` each
//!                                  |
//!                           one command line --> `Options`
//! ```

pub(crate) mod command_line;
mod environment;
mod file;
pub(crate) mod layer;
mod omissions;
mod resolved;
mod secrets;
mod service;
mod tables;
mod variables;

pub(crate) use self::command_line::CommandLine;
pub(crate) use self::layer::Source;
pub(crate) use self::resolved::Resolved;
pub(crate) use self::service::ServiceSettings;
