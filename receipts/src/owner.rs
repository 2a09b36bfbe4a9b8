//! The group that owns a name. Two groups with one name would each skip what the other has applied.

use std::sync::{Arc, PoisonError};

use keyway::Failure;

use crate::Receipts;
use crate::executor::{Executor, OLD_SCHEMA, call, unexpected_result};

/// The min version of the schema, as `receipts_version()` returns it.
const SCHEMA_VERSION: u32 = 4;

#[derive(Debug)]
pub(crate) struct Owner {
    group: String,
    former_groups: Vec<String>,
    /// True if claims keep the pruner out with a lock. A serializable prune would abort the transactions that it overlaps.
    pub(crate) locks_floors: bool,
}

impl Owner {
    pub(crate) fn is_or_was(&self, group: &str) -> bool {
        self.group == group || self.former_groups.iter().any(|former| former == group)
    }
}

impl Receipts {
    /// Returns the owner, if it is `group`. The result is not cached, since the transaction may roll back.
    pub(crate) async fn check_owner(
        &self,
        tx: &mut impl Executor,
        group: &str,
    ) -> Result<Arc<Owner>, Failure> {
        let cached = self
            .0
            .owner
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .clone();
        match cached.filter(|owner| owner.group == group) {
            Some(owner) => Ok(owner),
            None => self.reject_other(self.register(tx, group).await?, group),
        }
    }

    /// Reads and caches the owner. Fails if it is not `group`.
    pub(crate) async fn refresh_owner(
        &self,
        pool: &mut impl Executor,
        group: &str,
    ) -> Result<(), Failure> {
        let owner = self.register(pool, group).await?;
        *self.0.owner.write().unwrap_or_else(PoisonError::into_inner) = Some(Arc::clone(&owner));
        self.reject_other(owner, group).map(drop)
    }

    /// Makes `group` the owner if there is none. Fails if the schema is out of date.
    async fn register(
        &self,
        executor: &mut impl Executor,
        group: &str,
    ) -> Result<Arc<Owner>, Failure> {
        let mut former_groups = call(
            executor,
            "register",
            vec![self.0.name.clone(), group.to_owned(), "version".to_owned()],
        )
        .await?;
        let version_at = former_groups.iter().position(String::is_empty);
        let version = version_at.and_then(|at| former_groups.get(at + 1)?.parse::<u32>().ok());
        if version < Some(SCHEMA_VERSION) {
            return Err(Failure::unavailable(OLD_SCHEMA));
        }
        let locks_floors = is_serializable(&former_groups);
        former_groups.truncate(version_at.unwrap_or(usize::MAX));
        let group = former_groups.pop().ok_or_else(unexpected_result)?;
        Ok(Arc::new(Owner {
            group,
            former_groups,
            locks_floors,
        }))
    }

    fn reject_other(&self, owner: Arc<Owner>, group: &str) -> Result<Arc<Owner>, Failure> {
        if owner.group == group {
            return Ok(owner);
        }
        let (name, owner, group) = (literal(&self.0.name), literal(&owner.group), literal(group));
        Err(Failure::stop(format!(
            "the receipts {name} belong to group {owner}: give each group its own name, or after a rename run `SELECT transfer_receipts({name}, {group})`"
        )))
    }
}

/// Returns true for the response to a `register` that ran in a serializable transaction.
pub(crate) fn is_serializable(response: &[String]) -> bool {
    let mut details = response.iter().skip_while(|it| !it.is_empty());
    details.nth(2).is_some_and(|level| level == "serializable")
}

/// Quotes a name for a statement that an operator will copy.
pub(crate) fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}
