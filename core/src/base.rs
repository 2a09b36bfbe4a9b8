//! The vocabulary of the core: ids, settings, actions, results and status types.

mod action;
mod batches;
mod circuit;
mod config;
mod crashes;
mod events;
mod gate;
mod ids;
mod mutant;
pub(crate) mod overload;
mod results;
mod retry;
mod rider;
mod status;
mod tenants;
mod waits;
mod work;
mod writes;

pub use self::action::*;
pub use self::batches::*;
pub use self::circuit::*;
pub use self::config::*;
pub use self::crashes::*;
pub use self::events::*;
pub use self::gate::*;
pub use self::ids::*;
pub use self::mutant::*;
pub use self::overload::*;
pub use self::results::*;
pub use self::retry::*;
pub use self::rider::*;
pub use self::status::*;
pub use self::tenants::*;
pub use self::waits::*;
pub use self::work::*;
pub use self::writes::*;
