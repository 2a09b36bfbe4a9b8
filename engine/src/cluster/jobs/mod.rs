//! The jobs that a member sends to its [`Cluster`](super::Cluster), and their responses. Every implementation takes the same.

pub(crate) mod barrier;
pub(crate) mod catch_up;
pub(crate) mod causal;
pub(crate) mod commits;
pub(crate) mod restore;
pub(crate) mod topics;
pub(crate) mod writes;
