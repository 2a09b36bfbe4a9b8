//! The transactional id of a member.
//!
//! ```text
//!   group p        and instance 0        p-0                the last `-` ends the group's name
//!   group p-retry  and instance 0        p-retry-0
//!   group p        and instance retry-0  p-retry-0/1        the number is the length of the group's name; earlier releases
//!                                                           had `p-retry-0` here too
//!   group p        alone                 p-5f0c..           drawn at random by each start
//! ```
//!
//! A producer that takes over an id ends its open transaction, and the former producer can't go on. So no two members may have
//! the same id. A member that restarts should get its own again: otherwise its partitions wait until the open transaction times
//! out.

use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use super::Transactor;
use crate::jobs::writer::Producers;
use crate::kafka::{DeniedWhat, StepError};
use crate::runbook;

/// A member's transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TransactionalId {
    pub(crate) name: String,
    /// The id that earlier releases made of the same group and instance, if it differs. Another member may use it: in the
    /// picture above, instance `0` of the group `p-retry`.
    pub(crate) former: Option<String>,
    /// True if the member has the same id after its next start.
    pub(crate) is_lasting: bool,
}

impl TransactionalId {
    /// Returns the id that the user has chosen.
    pub(crate) fn chosen(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            former: None,
            is_lasting: true,
        }
    }

    /// Returns the id for one start. If it does not last, it ends with a random number, so that engines of one configuration
    /// don't abort each other's transactions.
    pub(crate) fn drawn(mut self) -> Self {
        if !self.is_lasting {
            let number = RandomState::new().hash_one(0_u8);
            self.name.push_str(&format!("{number:016x}"));
        }
        self
    }

    /// Makes the id of a member of this group. With an instance it is the same after each start, and no other member has it.
    /// Without one, [`TransactionalId::drawn`] completes it.
    pub(crate) fn of(group: &str, instance: Option<&str>) -> Self {
        let Some(instance) = instance else {
            return Self {
                name: format!("{group}-"),
                former: None,
                is_lasting: false,
            };
        };
        let plain = format!("{group}-{instance}");
        let is_clear = !instance.contains(['-', '/']);
        // The new id begins with the former one, so that a prefixed ACL for that covers it.
        let (name, former) = match is_clear {
            true => (plain, None),
            false => (format!("{plain}/{}", group.len()), Some(plain)),
        };
        Self {
            name,
            former,
            is_lasting: true,
        }
    }
}

impl Transactor {
    /// Ends the transaction that the member may have left open under the id of an earlier release.
    ///
    /// This happens only at the first start with the new id, which the coordinator does not know then. If another member uses
    /// the former id, it has to repeat one transaction. At any later start this would disturb it for nothing.
    ///
    /// # Errors
    /// When the coordinator has not told yet whether the new id is known.
    pub(super) fn succeed(&mut self) -> Result<(), StepError> {
        let Some(former) = &self.former else {
            return Ok(());
        };
        match self.producers.is_first_of_its_id(self.timeout) {
            Ok(false) => {}
            Ok(true) => {
                end_transaction_of(&self.producers, former, self.timeout);
            }
            Err(error) if is_denied(&error) => {
                tracing::warn!(
                    id = self.producers.transactional_id(),
                    former,
                    runbook = runbook::DENIED,
                    "no right to this transactional id: using the one of earlier releases, which a member of another group may \
                     have too. Allow all transactional ids that begin with the group's name"
                );
                let former = former.clone();
                self.producers.take_id(former);
            }
            Err(error) => return Err(error),
        }
        self.former = None;
        Ok(())
    }
}

fn end_transaction_of(producers: &Producers, former: &str, within: Duration) {
    match producers.end_transaction_of(former, within) {
        Ok(()) => tracing::debug!(
            former,
            "ended the transaction that may have been open under the former id"
        ),
        // The transaction times out by itself.
        Err(error) => {
            tracing::debug!(former, %error, "a transaction may stay open under the former id until it times out");
        }
    }
}

fn is_denied(error: &StepError) -> bool {
    error.error.denied_what() == Some(&DeniedWhat::TransactionalId)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(group: &str, instance: &str) -> TransactionalId {
        TransactionalId::of(group, Some(instance))
    }

    /// If all ids were `{group}-{instance}`, the second and the third of the picture would be the same.
    #[test]
    fn no_two_members_have_the_same_id() {
        let words = [
            "p",
            "p-retry",
            "p-retry-0",
            "0",
            "retry-0",
            "0/1",
            "-",
            "",
            "a-0/1",
            "retry",
        ];
        let mut ids = std::collections::BTreeMap::new();
        for group in words {
            for instance in words {
                let id = of(group, instance).name;
                let before = ids.insert(id.clone(), (group, instance));
                assert_eq!(
                    before, None,
                    "{id} belongs to {group:?} and {instance:?} too"
                );
            }
        }
        let drawn = || TransactionalId::of("p", None).drawn().name;
        assert_ne!(drawn(), drawn());
    }

    #[test]
    fn an_id_that_was_clear_stays_and_another_one_begins_with_the_former() {
        assert_eq!(
            (of("p-retry", "0").name, of("p-retry", "0").former),
            ("p-retry-0".to_owned(), None)
        );
        let id = of("p", "retry-0");
        assert_eq!(id.former.as_deref(), Some("p-retry-0"));
        assert!(id.name.starts_with("p-retry-0") && id.name != "p-retry-0");
    }
}
