//! Tenants: one tenant's burst, quota or outage does not reach the others.

mod bursts;
mod outages;
mod service;
mod settings;
