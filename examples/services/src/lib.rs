//! Eight small services of a shop, one in each module. `README.md` compares them with those in `src/plain/`.

pub mod configured;
pub mod decisions;
pub mod exactly_once;
pub mod http;
pub mod observed;
pub mod shop;
pub mod sqlite;
pub mod tested;
pub mod totals;

#[cfg(test)]
mod plain;
#[cfg(test)]
mod tests;
