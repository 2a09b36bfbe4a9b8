//! The failure policy of a route.

pub(crate) mod circuit;
pub(crate) mod limit;
pub(crate) mod outages;
pub(crate) mod suspects;
pub(crate) mod tenants;
