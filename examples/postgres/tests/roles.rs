//! Roles that own nothing, with the statements of the manual.

use keyway_receipts::SCHEMA;
use keyway_tests::postgres::Postgres;

use crate::fixture::Ledger;
use crate::member::Handler;
use crate::schema::{SCHEMA_0_1_6, Schema, Session};
use crate::service::Variant;

fn sql_of_manual(first_word: &str) -> &'static str {
    let blocks = include_str!("../../../docs/database.md").split("```");
    let mut blocks = blocks.filter_map(|it| it.strip_prefix("sql\n"));
    blocks.find(|it| it.starts_with(first_word)).unwrap()
}

/// Creates the role `service`, with exactly the manual's grants on Keyway's tables.
pub(crate) fn create_service_role(schema: &Schema<'_>) {
    let (name, grants) = (&schema.name, sql_of_manual("GRANT"));
    schema.query(&format!("CREATE ROLE service; GRANT USAGE ON SCHEMA {name} TO service; GRANT ALL ON accounts TO service; {grants}"));
}

#[test]
#[ignore = "receipts"]
fn missing_grant_is_a_trouble() {
    let (server, handler) = (
        Postgres::dedicated(),
        Handler {
            variant: Variant::Sqlx,
            is_batched: false,
        },
    );
    let mut ledger = Ledger::new(&server, handler);
    create_service_role(&ledger.schema);
    ledger
        .schema
        .query("REVOKE DELETE ON receipts FROM service");
    let member = ledger.member_with(|options| {
        options.url += "%20-crole=service%20-cdefault_transaction_isolation=serializable";
    });
    ledger.pay();
    assert!(
        member
            .until_logged("trouble pruning_fails")
            .contains("permission denied")
    );
    ledger.schema.query(sql_of_manual("GRANT"));
    ledger.finish(member);
    assert!(ledger.errors().is_empty());
}

#[test]
fn unprivileged_role_keeps_the_old_schema() {
    let schema = Schema::with_tables(Postgres::shared(), SCHEMA_0_1_6);
    let name = &schema.name;
    schema.query(&format!("CREATE ROLE {name}; GRANT USAGE ON SCHEMA {name} TO {name}; GRANT ALL ON ALL TABLES IN SCHEMA {name} TO {name}"));
    let start = format!(
        "SET LOCAL ROLE {name}; {SCHEMA} SELECT receipts_version(), register_receipts('n', 'g'), confirm_receipts('n')"
    );
    assert_eq!(schema.query(&start), ["2"]);
    schema.query(SCHEMA);
    assert_eq!(schema.query(&start), ["3"]);
}

#[test]
fn applications_table_is_left_alone() {
    let server = Postgres::dedicated();
    let url = server.url(server.port());
    let admin = Session::open(&url);
    admin
        .query(&format!(
            "CREATE ROLE service LOGIN PASSWORD '{}'; GRANT CREATE ON SCHEMA public TO service",
            server.password()
        ))
        .unwrap();
    let query = |sql: &str| Session::open(&url.replace("//postgres", "//service")).query(sql);
    query("CREATE TABLE receipts AS SELECT 7 AS total").unwrap();
    let error = query(SCHEMA).unwrap_err();
    assert!(
        format!("{error:?}").contains("CREATE SCHEMA keyway"),
        "{error:?}"
    );

    admin.query(sql_of_manual("CREATE")).unwrap();
    query(&format!("SET search_path = keyway; {SCHEMA}")).unwrap();
    for claim in ["{new}", "{[]}"] {
        let rows = query(&format!(
            "{SCHEMA} SELECT keyway_receipts('{{claim_optimistically,a,1}}'); SHOW statement_timeout; TABLE receipts;
             SELECT (keyway_receipts('{{prune,n,a,t:0,0,5,0,\"\"}}'))[1];
             SELECT transfer_receipts('n', 'g'), receipt_resets('n'), confirm_receipts('n')"
        ));
        assert_eq!(rows.unwrap()[..4], [claim, "5s", "7", "pruned"]);
    }
}

#[test]
fn upgrade_keeps_access_to_private_functions() {
    let server = Postgres::dedicated();
    let private = "ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC;";
    let schema = Schema::with_tables(&server, &[private, SCHEMA_0_1_6].concat());
    let name = &schema.name;
    let rows = schema.query(&format!(
        "CREATE ROLE service; GRANT USAGE ON SCHEMA {name} TO service; GRANT ALL ON ALL TABLES IN SCHEMA {name} TO service;
         GRANT ALL ON ALL FUNCTIONS IN SCHEMA {name} TO service; {SCHEMA} SET ROLE service; SELECT commit_receipts('n', 'a', 't:0', 0, 5, 0)"
    ));
    assert_eq!(rows, ["pruned"]);
}
