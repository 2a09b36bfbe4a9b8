//! The lanes, partitions and routes, which are made of [parts](crate::parts).

pub(crate) mod lanes;
pub(crate) mod membership;
pub(crate) mod partition;
pub(crate) mod route;
