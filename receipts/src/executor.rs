//! The interface to a driver, and what PostgreSQL's errors mean for a record.
//!
//! Every operation is a call of one SQL function, from text to text. That keeps adapters short, and a pooler that confuses
//! prepared statements can't take one of ours for another.

use keyway::__private::conflict;
use keyway::{Failure, FailureAction};

const STATEMENT: &str = "SELECT keyway_receipts($1)";

/// The SQLSTATE of a write to a read-only server.
pub(crate) const READ_ONLY: &str = "25006";

pub(crate) const OLD_SCHEMA: &str =
    "the receipts' schema is out of date: run keyway_receipts::SCHEMA as its owner";

/// Marks the error of a `CASE` without a match. From our function, it means that an older schema lacks the operation.
const CASE_NOT_FOUND: &str = "SQLSTATE 20000";

const POOLER_HINT: &str = "a pooler in transaction mode must support prepared statements: use PgBouncer 1.21 or later with \
                           max_prepared_statements above 0, or session mode";

/// Runs a statement with your driver: in the handler's transaction for claims, and on a pool for pruning.
///
/// The features `with-sqlx-0_9` and `with-deadpool-postgres-0_15` implement it for those drivers' transactions.
#[diagnostic::on_unimplemented(
    note = "pass the transaction that applies the record: on a pool, the receipt would commit without its writes",
    note = "turn on the feature of `keyway-receipts` for your driver, and prune with its module's `prune_forever`"
)]
pub trait Executor: Send {
    /// Runs `sql`, which has one parameter of type `text[]`, and returns one row with one `text[]`. Prepare it once for each
    /// connection, and convert the server's errors with [`classify`].
    fn query(
        &mut self,
        sql: &'static str,
        parameter: &[String],
    ) -> impl Future<Output = Result<Vec<String>, Failure>> + Send;
}

/// Calls an operation of the SQL function `keyway_receipts`.
pub(crate) async fn call(
    executor: &mut impl Executor,
    operation: &str,
    mut arguments: Vec<String>,
) -> Result<Vec<String>, Failure> {
    arguments.insert(0, operation.to_owned());
    let result = executor.query(STATEMENT, &arguments).await;
    result.map_err(|failure| match failure.action() {
        // This statement conflicts with the pruner, so a smaller batch would not help.
        FailureAction::Conflict { .. } => conflict(false, failure),
        // A backup from before the upgrade was restored.
        _ if failure.reason().as_str().contains(CASE_NOT_FOUND) => Failure::unavailable(OLD_SCHEMA),
        _ => failure,
    })
}

pub(crate) fn unexpected_result() -> Failure {
    Failure::stop(
        "keyway_receipts() returned an unexpected result: check that the Executor returns the row's whole array",
    )
}

/// Returns the failure for an error of the server, from any statement.
///
/// | SQLSTATE | failure |
/// |---|---|
/// | an invalid value or a constraint violation (classes 22 and 23) | [`Failure::give_up`], without the message, which quotes the record |
/// | the server has ended the session | [`Failure::connection_lost`] |
/// | the server is read-only, or a pooler has lost a prepared statement | [`Failure::unavailable`] |
/// | a serialization failure (40001), which pruning causes too | the record is postponed by 100 ms, and uses no attempt. After a minute of only those, its key shows as stuck. A batch whose own statement fails is split |
/// | any other, such as a deadlock or a timeout | a retry |
pub fn classify(sqlstate: &str, error: impl Into<Failure>) -> Failure {
    let failure = error.into();
    let hint = |hint| format!("{}: {hint}", failure.reason());
    let mentions = |text| failure.reason().as_str().contains(text);
    match (sqlstate.get(..2), sqlstate) {
        (_, "26000" | "42P05") => Failure::unavailable(hint(POOLER_HINT)),
        // A pooler also uses this code when it has lost its server.
        (_, "08P01") if mentions("prepared statement") => Failure::unavailable(hint(POOLER_HINT)),
        (_, "42883") if mentions("keyway_receipts(") => Failure::unavailable(hint(
            "run keyway_receipts::SCHEMA, and check the search_path",
        )),
        (_, "20000") => hint(CASE_NOT_FOUND).into(),
        (_, "40001") => conflict(true, failure),
        (_, READ_ONLY) => Failure::unavailable(failure),
        (Some("22" | "23"), _) => Failure::give_up(format!("rejected with SQLSTATE {sqlstate}")),
        (Some("08"), _)
        | (_, "25P03" | "25P04" | "57P01" | "57P02" | "57P03" | "57P04" | "57P05") => {
            Failure::connection_lost(failure)
        }
        _ => failure,
    }
}
