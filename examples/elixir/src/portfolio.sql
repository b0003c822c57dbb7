-- The tables of portfolio.rs. Nodes that start together take turns.
SELECT pg_advisory_xact_lock(1);

CREATE EXTENSION IF NOT EXISTS pgcrypto;

CREATE TABLE IF NOT EXISTS users (
    -- The name becomes a part of a pattern of topics, so it must not contain a star.
    name text PRIMARY KEY CHECK (name ~ '^[a-z0-9]+$'),
    hash text NOT NULL,
    role text NOT NULL
);

CREATE TABLE IF NOT EXISTS sessions (
    id text PRIMARY KEY DEFAULT encode(gen_random_bytes(32), 'hex'),
    name text NOT NULL REFERENCES users,
    ends timestamptz NOT NULL DEFAULT now() + interval '12 hours'
);

CREATE OR REPLACE VIEW valid_sessions AS
SELECT id, name, role, date_part('epoch', ends - now()) AS seconds_left
FROM sessions JOIN users USING (name)
WHERE ends > now();

CREATE TABLE IF NOT EXISTS positions (
    name text REFERENCES users,
    symbol text,
    shares bigint NOT NULL,
    PRIMARY KEY (name, symbol)
);
