CREATE TABLE accounts (
    account varchar(64) PRIMARY KEY,
    balance bigint NOT NULL CONSTRAINT credit_limit CHECK (balance <= 100000000)
);
CREATE TABLE rejected (record text NOT NULL, key bytea, value bytea, error text NOT NULL);
