-- Version 2 of Keyway's receipts. Version 1 is that of release 0.1.5, whose members call `claim`, `claim_batch` and `prune`.
--
-- A record has been applied if it has a receipt, or lies in a range that its group has read and committed. Pruning extends the
-- ranges, and deletes the receipts inside them.
DO $install$
DECLARE
    granted record;
BEGIN
PERFORM pg_advisory_xact_lock(hashtext('keyway_receipts'));
IF EXISTS (SELECT FROM pg_proc WHERE proname = 'receipts_version' AND pg_function_is_visible(oid)) THEN
    IF receipts_version() >= 2 THEN RETURN; END IF;
END IF;
-- New tables would hide the receipts.
IF EXISTS (SELECT FROM pg_proc WHERE oid = to_regprocedure('lock_floors(text[])') AND pronamespace <> to_regnamespace(quote_ident(current_schema))) THEN
    RAISE 'the receipts are in a later schema of the search_path: put that first for this upgrade';
END IF;

-- A log is one partition as one group reads it: 'NAME/TOPIC_ID/PARTITION'.
CREATE TABLE IF NOT EXISTS receipts (log text COLLATE "C", kafka_offset bigint, PRIMARY KEY (log, kafka_offset));
CREATE TABLE IF NOT EXISTS receipt_outputs (
    log text COLLATE "C", kafka_offset bigint, outputs text NOT NULL, PRIMARY KEY (log, kafka_offset)
);
-- The floor is the end of the range that starts at 0. Its row is updated whenever any range of its log changes.
CREATE TABLE IF NOT EXISTS floors (log text COLLATE "C" PRIMARY KEY, floor bigint NOT NULL);
-- The other ranges. Ends are exclusive.
CREATE TABLE IF NOT EXISTS receipt_ranges (
    log text COLLATE "C", start_offset bigint NOT NULL, end_offset bigint, PRIMARY KEY (log, end_offset)
);
-- The last of `groups` owns the name. `history` is the database's, as of the last confirmation.
CREATE TABLE IF NOT EXISTS receipt_names (name text PRIMARY KEY, groups text[] NOT NULL, history text NOT NULL);
-- For each 'TOPIC:PARTITION', the last commit whose writes this database is known to have.
CREATE TABLE IF NOT EXISTS receipt_commits (
    name text, topic_partition text, log text NOT NULL, committed bigint NOT NULL, PRIMARY KEY (name, topic_partition)
);

BEGIN
    PERFORM kafka_offset, floor FROM receipts JOIN floors USING (log) LIMIT 0;
EXCEPTION WHEN undefined_column THEN
    RAISE 'the table receipts or floors is not Keyway''s: put a new schema first on the search_path, and qualify your own table';
END;

-- Members of version 1 must keep working, also if another role upgrades.
FOR granted IN
    SELECT DISTINCT grantee FROM pg_class, aclexplode(coalesce(relacl, acldefault('r', relowner)))
    WHERE oid = 'floors'::regclass AND privilege_type = 'UPDATE'
LOOP
    EXECUTE 'GRANT SELECT, INSERT, UPDATE, DELETE ON receipt_outputs, receipt_ranges, receipt_names, receipt_commits TO '
        || CASE granted.grantee WHEN 0 THEN 'PUBLIC' ELSE granted.grantee::regrole::text END;
END LOOP;

-- Claiming

-- Fails with a serialization error if a range has changed after the transaction's snapshot.
CREATE OR REPLACE FUNCTION lock_floors(logs text[]) RETURNS void AS $$
    INSERT INTO floors SELECT DISTINCT unnest(logs), 0 ORDER BY 1 ON CONFLICT DO NOTHING;
    SELECT FROM floors WHERE log = ANY (logs) FOR SHARE;
$$ LANGUAGE sql;

-- Inserts a receipt. Returns true if the calling transaction must apply the record.
CREATE OR REPLACE FUNCTION claim(of_log text, at_offset bigint) RETURNS boolean AS $$
BEGIN
    INSERT INTO receipts VALUES (of_log, at_offset) ON CONFLICT DO NOTHING;
    IF NOT FOUND THEN RETURN false; END IF;
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        PERFORM lock_floors(ARRAY[of_log]);
    END IF;
    -- Keep this apart from the INSERT: it must see a prune that the INSERT has waited for.
    RETURN NOT EXISTS (SELECT FROM floors WHERE log = of_log AND floor > at_offset)
       AND NOT EXISTS (SELECT FROM receipt_ranges WHERE log = of_log AND end_offset > at_offset AND start_offset <= at_offset);
END $$ LANGUAGE plpgsql;

-- Returns the records of a batch to apply. Sorting keeps two owners of a partition from deadlocking.
CREATE OR REPLACE FUNCTION claim_batch(logs text[], offsets bigint[]) RETURNS SETOF receipts AS $$
BEGIN
    WITH inserted AS (
        INSERT INTO receipts SELECT * FROM unnest(logs, offsets) ORDER BY 1, 2
        ON CONFLICT DO NOTHING RETURNING *
    )
    SELECT array_agg(log), array_agg(kafka_offset) INTO logs, offsets FROM inserted;
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        PERFORM lock_floors(logs);
    END IF;
    RETURN QUERY SELECT * FROM unnest(logs, offsets) AS claimed (log, kafka_offset)
    WHERE NOT EXISTS (SELECT FROM floors WHERE log = claimed.log AND floor > kafka_offset)
      AND NOT EXISTS (SELECT FROM receipt_ranges WHERE log = claimed.log AND end_offset > kafka_offset AND start_offset <= kafka_offset);
END $$ LANGUAGE plpgsql;

-- Returns 'new' or the stored outputs for each record.
CREATE OR REPLACE FUNCTION claim_receipts(logs text[], offsets bigint[]) RETURNS text[] AS $$
DECLARE
    claimed receipts[] := ARRAY(SELECT claim_batch(logs, offsets));
BEGIN
    IF cardinality(claimed) = cardinality(logs) THEN RETURN array_fill('new'::text, ARRAY[cardinality(logs)]); END IF;
    -- A statement of its own sees the outputs of a transaction that the claim has waited for.
    RETURN ARRAY(
        SELECT CASE WHEN fresh.log IS NOT NULL THEN 'new' ELSE coalesce(outputs, '[]') END
        FROM unnest(logs, offsets) WITH ORDINALITY AS batch (log, kafka_offset, number)
        LEFT JOIN unnest(claimed) AS fresh USING (log, kafka_offset)
        LEFT JOIN receipt_outputs USING (log, kafka_offset)
        ORDER BY number
    );
END $$ LANGUAGE plpgsql;

-- Names, and the database's history

-- A restored dump has another table or cluster. A promoted replica and a point-in-time recovery have another timeline.
CREATE OR REPLACE FUNCTION receipts_history() RETURNS text AS $$
DECLARE
    history text := concat((SELECT oid FROM pg_database WHERE datname = current_database()), '/', 'receipts'::regclass::oid);
BEGIN
    history := concat(history, '/', left(pg_walfile_name(pg_current_wal_lsn()), 8));
    RETURN concat(history, '/', (pg_control_system()).system_identifier);
EXCEPTION WHEN insufficient_privilege OR feature_not_supported OR undefined_function THEN
    RETURN history;
END $$ LANGUAGE plpgsql;

-- The role that has confirmed may see more of the history than this one.
CREATE OR REPLACE FUNCTION is_receipts_history(confirmed text) RETURNS boolean AS $$
    SELECT starts_with(confirmed || '/', receipts_history() || '/');
$$ LANGUAGE sql;

-- Gives a name to a group if it has none. Members of version 1 pass no group.
CREATE OR REPLACE FUNCTION register_receipts(of_name text, of_group text) RETURNS receipt_names AS $$
DECLARE
    entry receipt_names;
BEGIN
    SELECT * INTO entry FROM receipt_names WHERE name = of_name;
    IF NOT FOUND OR (entry.groups = '{}' AND of_group IS NOT NULL) THEN
        INSERT INTO receipt_names VALUES (of_name, '{}', receipts_history()) ON CONFLICT DO NOTHING;
        UPDATE receipt_names SET groups = ARRAY[of_group] WHERE name = of_name AND groups = '{}' AND of_group IS NOT NULL;
        SELECT * INTO entry FROM receipt_names WHERE name = of_name;
    END IF;
    RETURN entry;
END $$ LANGUAGE plpgsql;

-- Pruning

-- Adds a range, merges it with those that it meets, and deletes receipts inside the result.
CREATE OR REPLACE FUNCTION prune_receipts(of_log text, low bigint, high bigint) RETURNS void AS $$
DECLARE
    -- The max offsets that one call deletes, to stay within the statement timeout. Counting is cheaper.
    max_offsets CONSTANT bigint := 100000;
    old_floor bigint;
    previous_end bigint;
    covering receipt_ranges;
BEGIN
    SELECT * INTO covering FROM (SELECT * FROM receipt_ranges UNION ALL SELECT log, 0, floor FROM floors) AS ranges
    WHERE log = of_log AND start_offset <= low AND end_offset >= high;
    IF FOUND THEN
        low := covering.start_offset;
        high := covering.end_offset;
    ELSE
        INSERT INTO floors VALUES (of_log, 0) ON CONFLICT (log) DO UPDATE SET floor = floors.floor RETURNING floor INTO old_floor;

        -- A former owner has committed more than it has pruned. If each offset of that gap has a receipt, none was skipped.
        SELECT greatest(old_floor, max(end_offset)) INTO previous_end FROM receipt_ranges WHERE log = of_log AND start_offset <= low;
        IF low - previous_end BETWEEN 1 AND 10 * max_offsets THEN
            IF low - previous_end = count(*) FROM receipts WHERE log = of_log AND kafka_offset BETWEEN previous_end AND low - 1 THEN
                low := previous_end;
            END IF;
        END IF;

        WITH met AS (DELETE FROM receipt_ranges WHERE log = of_log AND start_offset <= high AND end_offset >= low RETURNING *)
        SELECT least(low, min(start_offset)), greatest(high, max(end_offset)) INTO low, high FROM met;
        IF low <= old_floor THEN
            UPDATE floors SET floor = greatest(floor, high) WHERE log = of_log RETURNING 0, floor INTO low, high;
        ELSE
            INSERT INTO receipt_ranges VALUES (of_log, low, high);
        END IF;
    END IF;

    SELECT least(high, min(kafka_offset) + max_offsets) INTO high FROM receipts WHERE log = of_log AND kafka_offset >= low;
    DELETE FROM receipts WHERE log = of_log AND kafka_offset >= low AND kafka_offset < high;
    DELETE FROM receipt_outputs WHERE log = of_log AND kafka_offset >= low AND kafka_offset < high;
END $$ LANGUAGE plpgsql;

-- Prunes what an assignment has read and committed. Returns 'pruned', or 'restored' if the database may lack some of that.
CREATE OR REPLACE FUNCTION commit_receipts(of_name text, of_log text, of_partition text, low bigint, high bigint, log_start bigint)
RETURNS text AS $$
BEGIN
    IF NOT is_receipts_history((register_receipts(of_name, NULL)).history) THEN
        INSERT INTO receipt_commits AS known SELECT of_name, of_partition, of_log, coalesce(max(floor), 0) FROM floors WHERE log = of_log
        ON CONFLICT (name, topic_partition) DO UPDATE SET log = of_log, committed = excluded.committed WHERE known.log <> of_log;
        RETURN 'restored';
    END IF;
    -- Nobody can read deleted records, so gaps below the log start offset close.
    IF least(log_start, low) > 0 THEN PERFORM prune_receipts(of_log, 0, least(log_start, low)); END IF;
    PERFORM prune_receipts(of_log, low, high);
    INSERT INTO receipt_commits AS known VALUES (of_name, of_partition, of_log, high)
    ON CONFLICT (name, topic_partition) DO UPDATE SET log = of_log, committed = high WHERE (known.log, known.committed) <> (of_log, high);
    RETURN 'pruned';
END $$ LANGUAGE plpgsql;

-- For members of version 1, whose commits cover from 0.
CREATE OR REPLACE FUNCTION prune(of_log text, committed bigint) RETURNS void AS $$
DECLARE
    of_name text := regexp_replace(of_log, '/[^/]*/[^/]*$', '');
BEGIN
    IF NOT is_receipts_history((register_receipts(of_name, NULL)).history) THEN
        RAISE 'the database has failed over or was restored: reset the group to its floors, then run SELECT confirm_receipts(%)',
            quote_literal(of_name);
    END IF;
    PERFORM prune_receipts(of_log, 0, committed);
END $$ LANGUAGE plpgsql;

-- The crate's only statement. `request` is an operation and its arguments; those of a batch come column by column.
CREATE OR REPLACE FUNCTION keyway_receipts(request text[]) RETURNS text[] AS $$
DECLARE
    size int;
    setting text;
BEGIN
    -- Unlike a connection's options, these pass a pooler. An assignment is cheaper than PERFORM.
    IF current_setting('idle_in_transaction_session_timeout') = '0' THEN
        setting := set_config('idle_in_transaction_session_timeout', '10s', true);
    END IF;
    IF current_setting('statement_timeout') = '0' THEN
        setting := set_config('statement_timeout', '5s', true);
        -- That applies only from the next statement on, so a slightly longer one limits this statement's waits.
        IF current_setting('lock_timeout') = '0' THEN setting := set_config('lock_timeout', '6s', true); END IF;
    END IF;

    CASE request[1]
    WHEN 'claim' THEN
        -- One new record is the usual case, and much cheaper than a batch of one.
        IF cardinality(request) = 3 THEN
            IF claim(request[2], request[3]::bigint) THEN RETURN '{new}'; END IF;
        END IF;
        size := (cardinality(request) - 1) / 2;
        RETURN claim_receipts(request[2 : size + 1], request[size + 2 :]::bigint[]);
    WHEN 'store' THEN
        size := (cardinality(request) - 1) / 3;
        INSERT INTO receipt_outputs
        SELECT * FROM unnest(request[2 : size + 1], request[size + 2 : 2 * size + 1]::bigint[], request[2 * size + 2 :]);
        RETURN '{}';
    WHEN 'register' THEN
        RETURN (register_receipts(request[2], request[3])).groups;
    WHEN 'prune' THEN
        -- The member has written to another history than the confirmed one, and is back on that: those writes are missing.
        IF request[8] <> '' AND is_receipts_history(request[8]) THEN
            UPDATE receipt_names SET history = 'failback' WHERE name = request[2] AND history = request[8];
        END IF;
        RETURN ARRAY[
            commit_receipts(request[2], request[3], request[4], request[5]::bigint, request[6]::bigint, request[7]::bigint),
            (register_receipts(request[2], NULL)).history
        ];
    END CASE;
END $$ LANGUAGE plpgsql;

-- For operators

-- Returns the commands that reset a stopped group to what this database has.
CREATE OR REPLACE FUNCTION receipt_resets(of_name text) RETURNS SETOF text AS $$
BEGIN
    RETURN QUERY SELECT format(
        'keyway group reset --brokers "$BROKERS" --group=''%s'' --topic=%s --to-offset %s --yes',
        replace(groups[cardinality(groups)], $q$'$q$, $q$'"'"'$q$), topic_partition, committed
    ) FROM receipt_commits JOIN receipt_names USING (name) WHERE name = of_name ORDER BY topic_partition;
    IF NOT FOUND THEN RAISE 'no commits are known for the name %: see the table receipt_names', quote_literal(of_name); END IF;
END $$ LANGUAGE plpgsql;

-- Declares that this database has all writes below the group's committed offsets.
CREATE OR REPLACE FUNCTION confirm_receipts(of_name text) RETURNS void AS $$
BEGIN
    UPDATE receipt_names SET history = receipts_history() WHERE name = of_name;
    IF NOT FOUND THEN RAISE 'no receipts have the name %: see the table receipt_names', quote_literal(of_name); END IF;
END $$ LANGUAGE plpgsql;

-- Hands a name to a renamed group. The dead letters of its former names count as its own.
CREATE OR REPLACE FUNCTION transfer_receipts(of_name text, to_group text) RETURNS void AS $$
BEGIN
    UPDATE receipt_names SET groups = array_remove(groups, to_group) || to_group WHERE name = of_name;
    IF NOT FOUND THEN RAISE 'no receipts have the name %: see the table receipt_names', quote_literal(of_name); END IF;
END $$ LANGUAGE plpgsql;

CREATE OR REPLACE FUNCTION receipts_version() RETURNS int AS 'SELECT 2' LANGUAGE sql;
END $install$;
CREATE TABLE accounts (
    account varchar(64) PRIMARY KEY,
    balance bigint NOT NULL CONSTRAINT credit_limit CHECK (balance <= 100000000)
);
CREATE TABLE rejected (record text NOT NULL, key bytea, value bytea, error text NOT NULL);
