-- Version 4 of Keyway's receipts. Members call only `keyway_receipts`.
--
-- A record has been applied if it has a receipt, or lies in a range that its group has read and committed. Pruning extends the
-- ranges, and deletes the receipts inside them.
DO $install$
DECLARE
    installed int := 0;
    callers_path CONSTANT text := current_setting('search_path');
    is_hidden boolean;
    lacks_own_path boolean;
    entry_point pg_proc;
    option text[];
    callers_value text;
    home text;
    new_tables text;
    role_id oid;
BEGIN
PERFORM pg_advisory_xact_lock(hashtext('keyway_receipts'));
IF EXISTS (SELECT FROM pg_proc WHERE proname = 'receipts_version' AND pg_function_is_visible(oid)) THEN
    installed := receipts_version();
END IF;
IF installed >= 4 THEN RETURN; END IF;
-- In the schema `keyway`, the functions of 0.1.7 may have used the application's tables, unless their owner has altered them.
lacks_own_path := installed = 3 AND (
    SELECT bool_and(pronamespace::regnamespace::text = 'keyway' AND prosrc NOT LIKE '%callers_path%' AND proconfig IS NULL AND NOT prosecdef)
    FROM pg_proc WHERE oid IN (to_regprocedure('keyway_receipts(text[])'), to_regprocedure('confirm_receipts(text)'))
) IS TRUE;

-- An upgrade stays in its schema, since new tables in an earlier one would hide the receipts.
home := coalesce(
    (SELECT pronamespace::regnamespace::text FROM pg_proc WHERE oid = to_regprocedure('lock_floors(text[])')),
    CASE WHEN 'keyway' = ANY (current_schemas(false)) THEN 'keyway' END,
    quote_ident(current_schema),
    callers_path
);
-- A migration tool may have another path than the service.
is_hidden := home = 'keyway' AND EXISTS (SELECT FROM pg_class WHERE relname IN ('receipts', 'floors') AND relnamespace::regnamespace::text <> home);
PERFORM set_config('search_path', home, true);
SELECT * INTO entry_point FROM pg_proc WHERE oid = to_regprocedure('keyway_receipts(text[])');

CREATE OR REPLACE FUNCTION receipts_version() RETURNS int AS 'SELECT 4' LANGUAGE sql;

-- Returns true if a range is gone that a member has seen since the last confirmation. `seen` has its log, its start, its end, and the
-- time of the last confirmation then. Ranges only grow, so the database was restored, even if its history is the same.
-- A progress counter is passed as a range from 0.
CREATE OR REPLACE FUNCTION is_receipt_range_lost(of_name text, seen text[]) RETURNS boolean AS $$
BEGIN
    -- Each claim calls this. In statements of their own, the queries after the first match cost nothing.
    IF (seen[2]::bigint < seen[3]::bigint) IS NOT TRUE THEN RETURN false; END IF;
    PERFORM FROM floors WHERE log = seen[1] AND floor >= seen[3]::bigint;
    IF FOUND THEN RETURN false; END IF;
    PERFORM FROM receipt_progress WHERE log = seen[1] AND counter >= seen[3]::bigint;
    IF FOUND THEN RETURN false; END IF;
    RETURN NOT EXISTS (SELECT FROM receipt_ranges WHERE log = seen[1] AND start_offset <= seen[2]::bigint AND end_offset >= seen[3]::bigint)
       AND NOT EXISTS (SELECT FROM receipt_confirmations WHERE name = of_name AND confirmed_at > seen[4]::bigint);
END $$ LANGUAGE plpgsql STABLE;

IF installed < 3 THEN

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
-- Microseconds since 1970. As a column of `receipt_names`, its upgrade would wait for a running dump, and block the members.
CREATE TABLE IF NOT EXISTS receipt_confirmations (name text PRIMARY KEY, confirmed_at bigint NOT NULL);
-- Behind a stuck key no range grows, so a counter named 'LOG.progress' shows that a backup lacks writes.
CREATE TABLE IF NOT EXISTS receipt_progress (log text COLLATE "C" PRIMARY KEY, counter bigint NOT NULL);

BEGIN
    PERFORM kafka_offset, floor FROM receipts JOIN floors USING (log) LIMIT 0;
EXCEPTION WHEN undefined_column THEN
    RAISE 'the table receipts or floors is not Keyway''s: run CREATE SCHEMA keyway, and append keyway to the role''s search_path';
END;

-- Members and operators must keep working, also if another role upgrades.
new_tables := concat(CASE WHEN installed < 2 THEN 'receipt_outputs, receipt_ranges, receipt_names, receipt_commits, ' END, 'receipt_confirmations, receipt_progress');
FOR role_id IN
    SELECT DISTINCT grantee FROM pg_class, aclexplode(coalesce(relacl, acldefault('r', relowner)))
    WHERE oid IN ('floors'::regclass, 'receipt_names'::regclass) AND privilege_type = 'UPDATE'
LOOP
    EXECUTE format('GRANT SELECT, INSERT, UPDATE, DELETE ON %s TO %s', new_tables, CASE role_id WHEN 0 THEN 'PUBLIC' ELSE role_id::regrole::text END);
END LOOP;

-- Claiming

-- Fails with a serialization error if a range has changed after the transaction's snapshot: ON CONFLICT then finds a row that it
-- can't see. Shared locks starve the pruner, so an optimistic claim takes none.
CREATE OR REPLACE FUNCTION lock_floors(logs text[]) RETURNS void AS $$
    INSERT INTO floors SELECT DISTINCT unnest(logs), 0 ORDER BY 1 ON CONFLICT DO NOTHING;
    SELECT FROM floors WHERE log = ANY (logs) AND current_setting('keyway.optimistic', true) IS DISTINCT FROM 'on' FOR SHARE;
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
-- The last is Amazon Aurora's, unless its `wal_level` is logical.
EXCEPTION WHEN insufficient_privilege OR feature_not_supported OR undefined_function OR object_not_in_prerequisite_state THEN
    RETURN history;
END $$ LANGUAGE plpgsql;

-- The role that has confirmed may see more of the history than this one.
CREATE OR REPLACE FUNCTION is_receipts_history(confirmed text) RETURNS boolean AS $$
    SELECT starts_with(confirmed || '/', receipts_history() || '/');
$$ LANGUAGE sql;

-- Gives a name to a group if it has none. Without a group, it only records the history.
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

-- Adds a range, and merges it with those that it meets. Returns the result, and whether that is new.
CREATE OR REPLACE FUNCTION add_receipt_range(of_log text, INOUT low bigint, INOUT high bigint, OUT is_new boolean) AS $$
DECLARE
    -- The max offsets that one call counts, to stay within the statement timeout.
    max_gap CONSTANT bigint := 1000000;
    old_floor bigint;
    previous_end bigint;
    covering receipt_ranges;
BEGIN
    SELECT * INTO covering FROM (SELECT * FROM receipt_ranges UNION ALL SELECT log, 0, floor FROM floors) AS ranges
    WHERE log = of_log AND start_offset <= low AND end_offset >= high;
    is_new := NOT FOUND;
    IF FOUND THEN
        low := covering.start_offset;
        high := covering.end_offset;
    ELSE
        -- This update changes nothing, but `lock_floors` relies on it.
        INSERT INTO floors VALUES (of_log, 0) ON CONFLICT (log) DO UPDATE SET floor = floors.floor RETURNING floor INTO old_floor;

        -- A former owner has committed more than it has pruned. If each offset of that gap has a receipt, none was skipped.
        SELECT greatest(old_floor, max(end_offset)) INTO previous_end FROM receipt_ranges WHERE log = of_log AND start_offset <= low;
        IF low - previous_end BETWEEN 1 AND max_gap THEN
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
END $$ LANGUAGE plpgsql;

-- Deletes receipts of a range from its start, and returns the offset at which that has ended.
CREATE OR REPLACE FUNCTION delete_receipts(of_log text, low bigint, INOUT high bigint) AS $$
DECLARE
    -- To stay within the statement timeout.
    max_offsets CONSTANT bigint := 100000;
BEGIN
    SELECT least(high, min(kafka_offset) + max_offsets) INTO high FROM receipts WHERE log = of_log AND kafka_offset >= low AND kafka_offset < high;
    DELETE FROM receipts WHERE log = of_log AND kafka_offset >= low AND kafka_offset < high;
    DELETE FROM receipt_outputs WHERE log = of_log AND kafka_offset >= low AND kafka_offset < high;
END $$ LANGUAGE plpgsql;

-- Prunes what an assignment has read and committed. Returns null if the database may lack some of that. Otherwise returns the
-- range's start and end, the last confirmation, where the next deletion can resume, and whether the range is new.
--
-- Beside an old snapshot, deleted rows stay in the index. So a deletion resumes at `resume_at`, if its range still starts at `last_start`.
CREATE OR REPLACE FUNCTION prune_committed_receipts(
    of_name text, of_log text, of_partition text, low bigint, high bigint, log_start bigint, last_start bigint, resume_at bigint
) RETURNS bigint[] AS $$
DECLARE
    -- ON CONFLICT locks a row even if it changes nothing, and that takes a transaction id.
    known receipt_commits := (SELECT it FROM receipt_commits AS it WHERE name = of_name AND topic_partition = of_partition);
    expired record;
    added record;
BEGIN
    IF NOT is_receipts_history((register_receipts(of_name, NULL)).history) THEN
        IF known.log IS DISTINCT FROM of_log THEN
            INSERT INTO receipt_commits SELECT of_name, of_partition, of_log, coalesce(max(floor), 0) FROM floors WHERE log = of_log
            ON CONFLICT (name, topic_partition) DO UPDATE SET log = of_log, committed = excluded.committed;
        END IF;
        RETURN NULL;
    END IF;
    -- Nobody can read deleted records, so gaps below the log start offset close.
    IF least(log_start, low) > 0 THEN
        expired := add_receipt_range(of_log, 0, least(log_start, low));
        IF expired.high < low AND (expired.is_new OR coalesce(resume_at, 0) = 0) THEN PERFORM delete_receipts(of_log, 0, expired.high); END IF;
    END IF;
    added := add_receipt_range(of_log, low, high);
    resume_at := delete_receipts(of_log, greatest(added.low, CASE added.low WHEN last_start THEN resume_at END), added.high);
    IF (known.log, known.committed) IS DISTINCT FROM (of_log, high) THEN
        INSERT INTO receipt_commits VALUES (of_name, of_partition, of_log, high)
        ON CONFLICT (name, topic_partition) DO UPDATE SET log = of_log, committed = high;
    END IF;
    RETURN ARRAY[
        added.low, added.high, coalesce((SELECT confirmed_at FROM receipt_confirmations WHERE name = of_name), 0),
        -- After a reset, records above the commit get receipts inside the range.
        least(resume_at, high), added.is_new::int
    ];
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

-- Hands a name to a renamed group. The dead letters of its former names count as its own.
CREATE OR REPLACE FUNCTION transfer_receipts(of_name text, to_group text) RETURNS void AS $$
BEGIN
    UPDATE receipt_names SET groups = array_remove(groups, to_group) || to_group WHERE name = of_name;
    IF NOT FOUND THEN RAISE 'no receipts have the name %: see the table receipt_names', quote_literal(of_name); END IF;
END $$ LANGUAGE plpgsql;

-- Where functions are not public by default, the callers of the old ones need the new ones too.
FOR role_id IN
    SELECT DISTINCT grantee FROM pg_proc, aclexplode(coalesce(proacl, acldefault('f', proowner)))
    WHERE oid IN ('claim(text, bigint)'::regprocedure, to_regprocedure('prune_receipts(text, bigint, bigint)'))
LOOP
    EXECUTE 'GRANT EXECUTE ON FUNCTION add_receipt_range(text, bigint, bigint), delete_receipts(text, bigint, bigint), '
        'prune_committed_receipts(text, text, text, bigint, bigint, bigint, bigint, bigint), '
        'is_receipt_range_lost(text, text[]), receipts_version() TO '
        || CASE role_id WHEN 0 THEN 'PUBLIC' ELSE role_id::regrole::text END;
END LOOP;

END IF; -- installed < 3

-- The crate's only statement. `request` is an operation and its arguments; those of a batch come column by column.
CREATE OR REPLACE FUNCTION keyway_receipts(request text[]) RETURNS text[] AS $$
DECLARE
    size int;
    setting text;
    pruned text[];
    progress bigint;
    confirmed text;
    ranges text[];
    unapplied bigint[];
    callers_path text;
    response text[];
BEGIN
    -- The application may create its own `receipts` or `floors` at any time, and those come before `keyway` on the path. A fixed
    -- path would break a renamed schema, and the application's triggers.
    IF 'keyway' = ANY (current_schemas(false)) THEN
        IF (to_regclass('receipts') <> to_regclass('keyway.receipts') OR to_regclass('floors') <> to_regclass('keyway.floors'))
            AND to_regprocedure('keyway_receipts(text[])') = to_regprocedure('keyway.keyway_receipts(text[])')
        THEN
            callers_path := current_setting('search_path');
            PERFORM set_config('search_path', 'keyway, ' || callers_path || ', pg_temp', true);
            response := keyway_receipts(request);
            PERFORM set_config('search_path', callers_path, true);
            RETURN response;
        END IF;
    END IF;

    -- Unlike a connection's options, these pass a pooler. An assignment is cheaper than PERFORM.
    IF current_setting('idle_in_transaction_session_timeout') = '0' THEN
        setting := set_config('idle_in_transaction_session_timeout', '10s', true);
    END IF;
    IF current_setting('statement_timeout') = '0' THEN
        setting := set_config('statement_timeout', '5s', true);
        -- That applies only from the next statement on, so a slightly longer one limits this statement's waits.
        IF current_setting('lock_timeout') = '0' THEN setting := set_config('lock_timeout', '6s', true); END IF;
    END IF;

    -- A prefix of a claim: the name, the member's latest range, that range's age, and the number of inherited ranges that follow.
    IF request[1] = 'unless_restored' THEN
        size := 8 + 5 * request[8]::int;
        SELECT history INTO confirmed FROM receipt_names WHERE name = request[2];
        IF NOT FOUND THEN confirmed := (register_receipts(request[2], NULL)).history; END IF;
        IF NOT is_receipts_history(confirmed) THEN RETURN '{restored}'; END IF;
        -- The snapshot of an older transaction lacks the range, and no restore lies between them.
        IF clock_timestamp() - now() < request[7]::bigint * interval '1 ms' AND is_receipt_range_lost(request[2], request[3 : 6]) THEN
            RETURN '{restored}';
        END IF;
        -- An inherited range comes from a commit, and has no age. Its fifth field is the history of its database, if the name has several.
        FOR at IN 9 .. size BY 5 LOOP
            IF request[at + 4] IN ('', confirmed) AND is_receipt_range_lost(request[2], request[at : at + 3]) THEN RETURN '{restored}'; END IF;
        END LOOP;
        request := request[size + 1 :];
    END IF;

    CASE request[1]
    WHEN 'claim', 'claim_optimistically' THEN
        IF request[1] <> 'claim' AND current_setting('transaction_isolation') <> 'read committed' THEN
            -- A handler that claims late would conflict with most prunes, so it keeps them out.
            setting := set_config('keyway.optimistic', CASE WHEN statement_timestamp() - now() < '200 ms' THEN 'on' ELSE 'off' END, true);
        END IF;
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
    -- Copies the receipts of dead letters, if they have any, to the log in which their replays are claimed.
    WHEN 'keep' THEN
        -- A COMMIT can outlast its record's attempts. Only an insert of the same receipt waits for that transaction.
        WITH inserted AS (
            INSERT INTO receipts SELECT request[2], unnest(request[4 :]::bigint[]) ORDER BY 2 ON CONFLICT DO NOTHING RETURNING kafka_offset
        )
        SELECT array_agg(kafka_offset) INTO unapplied FROM inserted;
        DELETE FROM receipts WHERE log = request[2] AND kafka_offset = ANY (unapplied);
        INSERT INTO receipts SELECT request[3], kafka_offset FROM receipts
        WHERE log = request[2] AND kafka_offset = ANY (request[4 :]::bigint[]) ORDER BY 2 ON CONFLICT DO NOTHING;
        INSERT INTO receipt_outputs SELECT request[3], kafka_offset, outputs FROM receipt_outputs
        WHERE log = request[2] AND kafka_offset = ANY (request[4 :]::bigint[]) ON CONFLICT DO NOTHING;
        RETURN '{}';
    WHEN 'register' THEN
        -- No group has an empty name.
        RETURN (register_receipts(request[2], request[3])).groups || ARRAY['', receipts_version()::text, current_setting('transaction_isolation')];
    -- For members of 0.1.8.
    WHEN 'is_restored' THEN
        RETURN ARRAY[(
            NOT is_receipts_history((register_receipts(request[2], NULL)).history)
            -- The last argument is the range's age. The snapshot of an older transaction lacks it, and no restore lies between them.
            OR (clock_timestamp() - now() < request[7]::bigint * interval '1 ms' AND is_receipt_range_lost(request[2], request[3 : 6]))
        )::text];
    WHEN 'prune' THEN
        -- The member has written to another history than the confirmed one, and is back on that: those writes are missing.
        IF request[8] <> '' AND is_receipts_history(request[8]) THEN
            UPDATE receipt_names SET history = 'failback' WHERE name = request[2] AND history = request[8];
        END IF;
        -- The ranges are this log's, the member's latest, and the inherited ones. The mark tells all other members, and outlasts this one.
        ranges := request[9 : 12] || ''::text || request[13 : 16] || ''::text || request[19 :];
        FOR at IN 1 .. cardinality(ranges) BY 5 LOOP
            CONTINUE WHEN is_receipt_range_lost(request[2], ranges[at : at + 3]) IS NOT TRUE;
            PERFORM register_receipts(request[2], NULL);
            -- Checked again in one snapshot, so that it can't undo a confirmation.
            UPDATE receipt_names SET history = 'restored' WHERE name = request[2] AND ranges[at + 4] IN ('', history)
            AND is_receipts_history(history) AND is_receipt_range_lost(request[2], ranges[at : at + 3]);
        END LOOP;
        pruned := prune_committed_receipts(
            request[2], request[3], request[4], request[5]::bigint, request[6]::bigint, request[7]::bigint, request[10]::bigint, request[17]::bigint
        );
        -- The member needs a newer range than its latest, and this prune has added none.
        IF request[18] <> '' AND (pruned[5] = '0' OR pruned[1] = pruned[2]) THEN
            INSERT INTO receipt_progress AS last VALUES (request[18], 1)
            ON CONFLICT (log) DO UPDATE SET counter = last.counter + 1 RETURNING counter INTO progress;
            pruned := pruned || progress::text;
        END IF;
        RETURN ARRAY[CASE WHEN pruned IS NULL THEN 'restored' ELSE 'pruned' END, (register_receipts(request[2], NULL)).history] || pruned;
    END CASE;
END $$ LANGUAGE plpgsql;

-- Replacing a function drops what has been set for it.
IF entry_point.prosecdef THEN ALTER FUNCTION keyway_receipts(text[]) SECURITY DEFINER; END IF;
FOR option IN SELECT regexp_match(it, '^(.*?)=(.*)$') FROM unnest(entry_point.proconfig) AS it LOOP
    -- SET would quote a list, such as a path, as one item.
    callers_value := current_setting(option[1], true);
    PERFORM set_config(option[1], option[2], true);
    EXECUTE format('ALTER FUNCTION %s.keyway_receipts(text[]) SET %s FROM CURRENT', entry_point.pronamespace::regnamespace, option[1]);
    PERFORM set_config(option[1], callers_value, true);
END LOOP;

IF installed < 3 OR lacks_own_path THEN

-- Declares that this database has all writes below the group's committed offsets.
CREATE OR REPLACE FUNCTION confirm_receipts(of_name text) RETURNS void AS $$
DECLARE
    callers_path text;
BEGIN
    -- As in `keyway_receipts`.
    IF 'keyway' = ANY (current_schemas(false)) THEN
        IF (to_regclass('receipts') <> to_regclass('keyway.receipts') OR to_regclass('floors') <> to_regclass('keyway.floors'))
            AND to_regprocedure('confirm_receipts(text)') = to_regprocedure('keyway.confirm_receipts(text)')
        THEN
            callers_path := current_setting('search_path');
            PERFORM set_config('search_path', 'keyway, ' || callers_path || ', pg_temp', true);
            PERFORM confirm_receipts(of_name);
            PERFORM set_config('search_path', callers_path, true);
            RETURN;
        END IF;
    END IF;
    UPDATE receipt_names SET history = receipts_history() WHERE name = of_name;
    IF NOT FOUND THEN RAISE 'no receipts have the name %: see the table receipt_names', quote_literal(of_name); END IF;
    INSERT INTO receipt_confirmations AS last VALUES (of_name, extract(epoch FROM clock_timestamp()) * 1e6)
    ON CONFLICT (name) DO UPDATE SET confirmed_at = greatest(excluded.confirmed_at, last.confirmed_at + 1);
END $$ LANGUAGE plpgsql;

IF is_hidden AND lacks_own_path THEN
    -- 0.1.7 has set no path, so that table came later. A history that names it would now look like a restore.
    -- One that names a replaced copy of this schema does show a restore.
    UPDATE receipt_names SET history = regexp_replace(history, '/[0-9]+', '/' || 'receipts'::regclass::oid)
    WHERE split_part(history, '/', 2) IN (
        SELECT oid::text FROM pg_class WHERE relname = 'receipts'
        AND relnamespace NOT IN (SELECT relnamespace FROM pg_class WHERE relname = 'receipt_names')
    );
    RAISE WARNING 'if your own table receipts or floors is on the service''s search_path, claims went into it: delete those rows, and check for records that were applied twice';
ELSIF is_hidden THEN
    -- This saves changing the path in each call.
    ALTER FUNCTION keyway_receipts(text[]) SET search_path FROM CURRENT;
    ALTER FUNCTION confirm_receipts(text) SET search_path FROM CURRENT;
END IF;

END IF; -- installed < 3 OR lacks_own_path

PERFORM set_config('search_path', callers_path, true);

-- A service must still start if its role owns nothing, or during a failover.
EXCEPTION WHEN insufficient_privilege OR read_only_sql_transaction THEN
    IF installed < 2 THEN RAISE; END IF;
    RAISE WARNING 'the receipts'' schema, version %, is not upgraded: run this as its owner (%)', installed, SQLERRM;
END $install$;
