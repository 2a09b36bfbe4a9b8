//! Installing the schema, and upgrading those of earlier releases.

use std::thread;

use keyway_receipts::SCHEMA;
use keyway_tests::postgres::Postgres;

use crate::schema::{SCHEMA_0_1_5, SCHEMA_0_1_6, SCHEMA_0_1_7, SCHEMA_0_1_8, Schema, prune};

#[test]
fn members_install_at_once() {
    for level in ["read committed", "serializable"] {
        for tables in ["", SCHEMA_0_1_5, SCHEMA_0_1_6, SCHEMA_0_1_7] {
            let schema = Schema::with_tables(Postgres::shared(), tables);
            thread::scope(|scope| {
                for session in [(); 4].map(|()| schema.session()) {
                    session
                        .query(&format!("SET default_transaction_isolation = '{level}'"))
                        .unwrap();
                    scope.spawn(move || session.query(SCHEMA).unwrap());
                }
            });
            assert_eq!(
                schema.query("SELECT keyway_receipts('{claim,a,a,1,2}')"),
                ["{new,new}"]
            );
        }
    }
}

#[test]
fn newer_schema_stays() {
    let schema = Schema::create(Postgres::shared());
    schema.query(
        "CREATE OR REPLACE FUNCTION receipts_version() RETURNS int AS 'SELECT 5' LANGUAGE sql",
    );
    assert_eq!(
        schema.query(&format!("{SCHEMA} SELECT receipts_version()")),
        ["5"]
    );
}

#[test]
fn earlier_schema_on_the_path_hides_no_receipts() {
    for tables in [SCHEMA, SCHEMA_0_1_5, SCHEMA_0_1_6, SCHEMA_0_1_7] {
        let schema = Schema::with_tables(Postgres::shared(), tables);
        let (name, session) = (&schema.name, schema.session());
        session.query(&format!("SELECT claim('a', 1); CREATE SCHEMA {name}_app; SET search_path = {name}_app, {name}")).unwrap();
        session.query(SCHEMA).unwrap();
        assert_eq!(session.query("SELECT claim('a', 1)").unwrap(), ["f"]);
    }
}

#[test]
fn upgrade_by_another_role_keeps_access() {
    let schema = Schema::with_tables(Postgres::shared(), SCHEMA_0_1_5);
    let name = &schema.name;
    schema.query(&format!(
        "CREATE ROLE {name}; GRANT USAGE ON SCHEMA {name} TO {name}; GRANT ALL ON receipts, floors TO {name};
         {SCHEMA} SET ROLE {name}; {SCHEMA} {}", prune(0, 5, 0, 0..0)
    ));
    assert_eq!(
        schema.query("SELECT claim('a', 4) UNION ALL SELECT claim('a', 5)"),
        ["f", "t"]
    );
}

#[test]
fn applications_overloads_and_renames_work() {
    let server = Postgres::dedicated();
    let rows = Schema::with_tables(&server, "").query(&format!(
        "CREATE SCHEMA keyway; SET search_path = keyway;
         CREATE FUNCTION prune_receipts(date) RETURNS void AS '' LANGUAGE sql;
         CREATE FUNCTION delete_receipts(date) RETURNS void AS '' LANGUAGE sql;
         {SCHEMA} ALTER SCHEMA keyway RENAME TO other; SET search_path = other;
         DO $$ BEGIN PERFORM keyway_receipts('{{register,a,g}}'); PERFORM confirm_receipts('a'); END $$;
         SELECT keyway_receipts('{{claim,a,1}}')"
    ));
    assert_eq!(rows, ["{new}"]);
}

/// The requests are all that a member of 0.1.8 sends. It also runs its own schema at each start.
#[test]
fn last_release_gets_the_same_responses() {
    let (last, _) = SCHEMA_0_1_8.split_once("CREATE TABLE accounts").unwrap();
    let responses = |tables: &[&str]| {
        let schema = Schema::with_tables(Postgres::shared(), &tables.concat());
        let requests = [
            "register,n,g,version",
            "is_restored,n,\"\",0,0,0,0",
            "claim,a,1",
            "claim_optimistically,a,a,1,2",
            "store,a,2,[1]",
            "claim_optimistically,a,2",
            "prune,n,a,t:0,0,3,0,\"\",\"\",0,0,0,\"\",0,0,0,0",
            "prune,n,a,t:0,0,3,0,\"\",a,0,3,0,a,0,3,0,3,a.progress",
            "claim,a,a,2,3",
            "is_restored,n,a,0,9,0,3600000",
        ];
        // Each schema has its own history.
        requests.map(|request| {
            schema.query(&format!(
                "SELECT array_remove(keyway_receipts('{{{request}}}'), receipts_history())"
            ))
        })
    };
    let expected = responses(&[last]);
    for tables in [[SCHEMA, last], [last, SCHEMA]] {
        let found = responses(&tables);
        assert_eq!(found[0], [r#"{g,"",4,"read committed"}"#]);
        assert_eq!(found[1..], expected[1..]);
    }
}
