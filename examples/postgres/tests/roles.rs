//! Roles that own nothing, with the statements of the manual.

use keyway_receipts::SCHEMA;
use keyway_tests::postgres::Postgres;

use crate::fixture::Ledger;
use crate::member::Handler;
use crate::schema::{SCHEMA_0_1_6, SCHEMA_0_1_7, SCHEMA_0_1_8, Schema, Session, prune};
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
    assert_eq!(schema.query(&start), ["4"]);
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
             SELECT (keyway_receipts('{{prune,n,a,t:0,0,5,0,\"\",a,0,0,0,a,0,0,0,0}}'))[1];
             SELECT transfer_receipts('n', 'g'), receipt_resets('n'), confirm_receipts('n')"
        ));
        assert_eq!(rows.unwrap()[..4], [claim, "5s", "7", "pruned"]);
    }
}

const APPLICATIONS_TABLE: &str = "CREATE TABLE receipts (account text, cents bigint)";

/// Returns a session of the role `service`, with the manual's schema `keyway`.
fn session_with_own_schema(server: &Postgres) -> Session {
    let session = Session::open(&server.url(server.port()));
    let create = sql_of_manual("CREATE");
    let set_up = format!(
        "CREATE ROLE service; CREATE ROLE other; GRANT CREATE ON SCHEMA public TO service; {create}
         GRANT USAGE ON SCHEMA keyway TO other; SET ROLE service; SET search_path = public, keyway"
    );
    session.query(&set_up).unwrap();
    session
}

#[track_caller]
fn assert_claims_are_keyways(session: &Session) {
    let claim = "SELECT keyway_receipts('{claim_optimistically,a,1}');";
    let rows = session.query(&format!("{claim} {claim} TABLE public.receipts"));
    assert_eq!(rows.unwrap(), ["{new}", "{[]}"]);
}

fn is_restored(session: &Session) -> bool {
    let rows = session.query("SELECT keyway_receipts('{is_restored,n,a,0,0,0,0}')");
    rows.unwrap() != ["{false}"]
}

#[test]
fn applications_later_table_is_left_alone() {
    let server = Postgres::dedicated();
    let session = session_with_own_schema(&server);
    session.query(SCHEMA).unwrap();
    assert!(!is_restored(&session));
    session.query(APPLICATIONS_TABLE).unwrap();
    assert_claims_are_keyways(&session);
    session.query("SELECT confirm_receipts('n')").unwrap();
    assert!(!is_restored(&session));
}

#[test]
fn upgrade_leaves_a_later_table_and_reports_no_restore() {
    let server = Postgres::dedicated();
    let session = session_with_own_schema(&server);
    let register = "SELECT register_receipts('n', 'g')";
    let lose_writes = "UPDATE receipt_names SET history = 'restored'";
    for (before, after, was_restored) in [
        (format!("{register}; {APPLICATIONS_TABLE}"), "", false),
        (format!("{APPLICATIONS_TABLE}; {register}"), "", false),
        (register.to_owned(), APPLICATIONS_TABLE, false),
        (
            format!("{register}; {lose_writes}"),
            APPLICATIONS_TABLE,
            true,
        ),
    ] {
        session
            .query(&format!("BEGIN; {SCHEMA_0_1_7} {before}"))
            .unwrap();
        // A role that owns nothing still starts, and a member of 0.1.8 does not undo the upgrade.
        let starts =
            format!("SET ROLE other; {SCHEMA} SET ROLE service; {SCHEMA} {SCHEMA} {after};");
        let (schema_0_1_8, _) = SCHEMA_0_1_8.split_once("CREATE TABLE accounts").unwrap();
        session.query(&format!("{starts} {schema_0_1_8}")).unwrap();
        assert_claims_are_keyways(&session);
        assert_eq!(is_restored(&session), was_restored, "{before}");
        session.query("ROLLBACK").unwrap();
    }
}

#[test]
fn upgrade_reports_a_restore_beside_the_replaced_schema() {
    let server = Postgres::dedicated();
    let session = session_with_own_schema(&server);
    let (schema_0_1_7, _) = SCHEMA_0_1_7.split_once("CREATE TABLE accounts").unwrap();
    let restore = format!(
        "{schema_0_1_7} SELECT register_receipts('n', 'g');
         RESET ROLE; ALTER SCHEMA keyway RENAME TO damaged; CREATE SCHEMA keyway AUTHORIZATION service; SET ROLE service;
         SET search_path = keyway; {schema_0_1_7} SET search_path = public, keyway;
         ALTER FUNCTION keyway_receipts(text[]) RESET ALL; ALTER FUNCTION confirm_receipts(text) RESET ALL;
         INSERT INTO receipt_names SELECT * FROM damaged.receipt_names"
    );
    session.query(&restore).unwrap();
    assert!(is_restored(&session));
    session.query(SCHEMA).unwrap();
    assert!(is_restored(&session));
}

#[test]
fn upgrade_keeps_what_the_owner_has_changed() {
    let server = Postgres::dedicated();
    let session = session_with_own_schema(&server);
    let audit = "CREATE TABLE audit (at timestamptz);
        CREATE FUNCTION audit() RETURNS trigger AS 'BEGIN INSERT INTO audit VALUES (now()); RETURN NEW; END' LANGUAGE plpgsql;
        CREATE TRIGGER audit AFTER INSERT ON keyway.receipts FOR EACH ROW EXECUTE FUNCTION audit()";
    let definer = "ALTER FUNCTION keyway_receipts(text[]) SECURITY DEFINER; GRANT USAGE ON SCHEMA keyway TO PUBLIC";
    let second_schema = "RESET ROLE; ALTER SCHEMA keyway RENAME TO first; CREATE SCHEMA keyway; SET search_path = first";
    for (before, after) in [
        (audit, APPLICATIONS_TABLE),
        (definer, "SET ROLE other"),
        ("", second_schema),
    ] {
        let claim = "SELECT keyway_receipts('{claim,a,1}');";
        let rows = session.query(&format!(
            "BEGIN; {SCHEMA_0_1_7} {before}; {SCHEMA} {after}; {claim} {claim} ROLLBACK"
        ));
        assert_eq!(rows.unwrap(), ["{new}", "{[]}"], "{before}; {after}");
    }
}

#[test]
fn upgrade_keeps_the_functions_settings() {
    let schema = Schema::with_tables(Postgres::shared(), SCHEMA_0_1_7);
    let name = &schema.name;
    schema.query(&format!(
        "ALTER FUNCTION keyway_receipts(text[]) SECURITY DEFINER SET search_path = {name}, pg_temp SET work_mem = '1MB'"
    ));
    let settings = "SELECT concat(prosecdef, proconfig) FROM pg_proc WHERE oid = 'keyway_receipts(text[])'::regprocedure;
                    SHOW search_path; SHOW work_mem";
    let before = schema.query(settings);
    assert_eq!(schema.query(&format!("{SCHEMA} {settings}")), before);
    assert_eq!(schema.query("SELECT receipts_version()"), ["4"]);
}

#[test]
fn upgrade_keeps_access_to_private_functions() {
    let server = Postgres::dedicated();
    let private = "ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC;";
    let schema = Schema::with_tables(&server, &[private, SCHEMA_0_1_6].concat());
    let name = &schema.name;
    let rows = schema.query(&format!(
        "CREATE ROLE service; GRANT USAGE ON SCHEMA {name} TO service; GRANT ALL ON ALL TABLES IN SCHEMA {name} TO service;
         GRANT ALL ON ALL FUNCTIONS IN SCHEMA {name} TO service; {SCHEMA} SET ROLE service; {}",
        prune(0, 5, 0, 0..0)
    ));
    assert!(rows[0].starts_with("{pruned,"), "{rows:?}");
}
