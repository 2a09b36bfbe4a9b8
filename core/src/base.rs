//! The vocabulary of the core: ids, settings, commands, results and status types.

pub(crate) mod circuit;
pub(crate) mod command;
pub(crate) mod config;
pub(crate) mod gate;
pub(crate) mod ids;
pub(crate) mod mutant;
pub(crate) mod overload;
pub(crate) mod retry;
pub(crate) mod rider;
pub(crate) mod status;
pub(crate) mod work;
pub(crate) mod writes;
