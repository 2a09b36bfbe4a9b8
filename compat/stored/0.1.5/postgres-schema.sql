-- A log is one partition as one group reads it: 'GROUP/TOPIC_ID/PARTITION'.
CREATE TABLE receipts (log text COLLATE "C", kafka_offset bigint, PRIMARY KEY (log, kafka_offset));
CREATE TABLE floors (log text COLLATE "C" PRIMARY KEY, floor bigint NOT NULL);

-- Inserts a receipt. Returns true if the calling transaction must apply the record.
CREATE FUNCTION claim(of_log text, at_offset bigint) RETURNS boolean AS $$
BEGIN
    INSERT INTO receipts VALUES (of_log, at_offset) ON CONFLICT DO NOTHING;
    IF NOT FOUND THEN RETURN false; END IF;
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        PERFORM lock_floors(ARRAY[of_log]);
    END IF;
    -- Keep this apart from the INSERT: it must see a prune that the INSERT has waited for.
    RETURN NOT EXISTS (SELECT FROM floors WHERE log = of_log AND floor > at_offset);
END $$ LANGUAGE plpgsql;

-- Returns the records of a batch to apply. Sorting keeps two owners of a partition from deadlocking.
CREATE FUNCTION claim_batch(logs text[], offsets bigint[]) RETURNS SETOF receipts AS $$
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
    WHERE NOT EXISTS (SELECT FROM floors WHERE log = claimed.log AND floor > kafka_offset);
END $$ LANGUAGE plpgsql;

-- Fails with a serialization error if a floor was created or raised after the transaction's snapshot.
CREATE FUNCTION lock_floors(logs text[]) RETURNS void AS $$
    INSERT INTO floors SELECT DISTINCT unnest(logs), 0 ORDER BY 1 ON CONFLICT DO NOTHING;
    SELECT FROM floors WHERE log = ANY (logs) FOR SHARE;
$$ LANGUAGE sql;

-- Raises the floor, and deletes up to 100,000 receipts below it, to stay within the statement timeout.
CREATE FUNCTION prune(of_log text, committed bigint) RETURNS void AS $$
    INSERT INTO floors VALUES (of_log, committed)
    ON CONFLICT (log) DO UPDATE SET floor = committed WHERE floors.floor < committed;

    DELETE FROM receipts WHERE log = of_log AND kafka_offset <
        least(committed, (SELECT min(kafka_offset) + 100000 FROM receipts WHERE log = of_log));
$$ LANGUAGE sql;
CREATE TABLE accounts (
    account varchar(64) PRIMARY KEY,
    balance bigint NOT NULL CONSTRAINT credit_limit CHECK (balance <= 100000000)
);
CREATE TABLE rejected (record text NOT NULL, key bytea, value bytea, error text NOT NULL);
