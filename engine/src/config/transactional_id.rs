//! The transactional id of a member.
//!
//! ```text
//!   group p        and instance 0        p-0                the last `-` ends the group's name
//!   group p-retry  and instance 0        p-retry-0
//!   group p        and instance retry-0  p-retry-0/1        the number is the length of the group's name
//!   group p        alone                 p-5f0c..           random for each start
//! ```
//!
//! A producer that takes over an id aborts that id's open transaction and fences the previous producer, so no two
//! members may share an id. A member that restarts should get the same id again: otherwise its partitions wait until
//! the open transaction times out.

use std::hash::{BuildHasher as _, RandomState};

use crate::kafka::ClientError;

/// A member's transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TransactionalId {
    pub(crate) name: String,
    /// True if the id is stable across restarts.
    pub(crate) is_stable: bool,
    /// The group's name, if the id ends in its length. A literal ACL for `GROUP-INSTANCE` looks right then, but does not match.
    acl_prefix: Option<String>,
}

impl TransactionalId {
    /// Returns the id that the user has chosen.
    pub(crate) fn chosen(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            is_stable: true,
            acl_prefix: None,
        }
    }

    /// Returns the id for one engine start. An id that is not stable across restarts gets a random suffix, so that
    /// engines of one configuration don't abort each other's transactions.
    pub(crate) fn with_random_suffix(mut self) -> Self {
        if !self.is_stable {
            let number = RandomState::new().hash_one(0_u8);
            self.name.push_str(&format!("{number:016x}"));
        }
        self
    }

    /// Returns the error that stops a member which is denied this id at its start, if a prefixed ACL is the remedy.
    pub(crate) fn missing_acl(&self) -> Option<ClientError> {
        let prefix = self.acl_prefix.as_ref()?;
        Some(ClientError::transactional_id_unauthorized(
            &self.name, prefix,
        ))
    }

    /// Derives the id of a member of this group. With an instance id it is unique and stable across restarts. Without
    /// one, [`TransactionalId::with_random_suffix`] completes it.
    pub(crate) fn of(group: &str, instance: Option<&str>) -> Self {
        let Some(instance) = instance else {
            return Self {
                name: format!("{group}-"),
                is_stable: false,
                acl_prefix: None,
            };
        };
        let plain = format!("{group}-{instance}");
        let is_unambiguous = !instance.contains(['-', '/']);
        let name = if is_unambiguous {
            plain
        } else {
            format!("{plain}/{}", group.len())
        };
        Self {
            name,
            is_stable: true,
            acl_prefix: (!is_unambiguous).then(|| group.to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(group: &str, instance: &str) -> TransactionalId {
        TransactionalId::of(group, Some(instance))
    }

    /// If all ids were `{group}-{instance}`, rows two and three of the module's table would collide.
    #[test]
    fn ids_are_unique() {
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
        let with_random_suffix = || TransactionalId::of("p", None).with_random_suffix().name;
        assert_ne!(with_random_suffix(), with_random_suffix());
    }

    /// A member of the last release and its successor fence each other only if they derive the same id.
    #[test]
    fn ids_are_those_of_the_last_release() {
        assert_eq!(of("p-retry", "0").name, "p-retry-0");
        assert_eq!(of("p", "retry-0").name, "p-retry-0/1");
        assert_eq!(of("orders", "a/b").name, "orders-a/b/6");
    }
}
