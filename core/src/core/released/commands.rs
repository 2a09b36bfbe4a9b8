//! The released channels for commands.

use super::super::{Core, invariants};
use crate::base::{Command, Gate};
use crate::parts::commits::keep_alive::KeepAlive;

impl<P, G: Gate<P>> Core<P, G> {
    /// Returns the next command. Execute commands in this order.
    pub fn next_command(&mut self) -> Option<Command<P>> {
        if self.commands.is_empty() {
            invariants::debug_check(self);
        }
        self.commands.pop_front()
    }

    /// Returns the keep-alive to send, if one was planned.
    pub fn next_keep_alive(&mut self) -> Option<KeepAlive> {
        self.keep_alives.take_planned()
    }
}
