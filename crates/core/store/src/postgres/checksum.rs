//! The column with the checksum of each row.
//!
//! The server generates it, so it is also right after a write by a release that does not know it. All queries work
//! without the column, because it can come and go while a connection is open, as in a restore.

use ring::digest::{Context, SHA256};

pub(super) const COLUMN: &str = "checksum";

const CHECKSUM_BYTES: usize = 8;

/// Adding the column rewrites the table while all nodes wait. For a larger table, the operator chooses the time.
const REWRITTEN_BYTES_MAX: u64 = 32 << 20;

/// The condition that the server has generated columns.
pub(super) const IS_SUPPORTED: &str = "current_setting('server_version_num')::int >= 120000";

/// What a connection can do about checksums.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Checksums {
    /// The server is older than PostgreSQL 12.
    Unsupported,
    /// The table lacked them when the connection began, and this role can add them.
    Addable,
    /// The table has them, or an operator must add them.
    Supported,
}

/// Computes the same as [`expression`].
pub(super) fn matches(checksum: &[u8], [key, stamp, value]: [&[u8]; 3]) -> bool {
    let mut digest = Context::new(&SHA256);
    for part in [&(key.len() as u64).to_be_bytes(), key, stamp, value] {
        digest.update(part);
    }
    digest.finish().as_ref()[..CHECKSUM_BYTES] == *checksum
}

fn expression() -> String {
    format!("substr(sha256(int8send(length(key)) || key || stamp || value), 1, {CHECKSUM_BYTES})")
}

/// The condition that the row `stored` is damaged. If the table lacks the column, its name refers to the outer `NULL`.
pub(super) fn is_damaged() -> String {
    format!(
        "(SELECT (SELECT {COLUMN} <> {} FROM (SELECT stored.*) AS own)
        FROM (SELECT NULL::bytea AS {COLUMN}) AS absent)",
        expression()
    )
}

/// A statement of PL/pgSQL. Servers before PostgreSQL 12 have no generated columns, and must not even parse it.
pub(super) fn add_column(table: &str) -> String {
    format!(
        "IF {IS_SUPPORTED} THEN
            EXECUTE 'ALTER TABLE {table} ADD COLUMN IF NOT EXISTS {COLUMN} bytea GENERATED ALWAYS AS ({}) STORED';
        END IF",
        expression()
    )
}

pub(super) fn has_column(table: &str) -> String {
    format!("EXISTS (SELECT FROM pg_attribute WHERE attrelid = '{table}'::regclass AND attname = '{COLUMN}')")
}

/// The condition that the table named `$1` lacks the column, and that adding it harms nobody.
///
/// A role with rights on single columns could not read the new one. At a stricter isolation level, a node that waits
/// for the rewrite keeps its earlier snapshot, in which the rewritten table is empty.
pub(super) fn can_upgrade() -> String {
    format!(
        "EXISTS (
            SELECT FROM pg_class AS class WHERE class.oid = to_regclass($1) AND pg_has_role(relowner, 'USAGE')
            AND current_setting('transaction_isolation') = 'read committed'
            AND NOT EXISTS (
                SELECT FROM pg_attribute WHERE attrelid = class.oid AND (attname = '{COLUMN}' OR attacl IS NOT NULL)
            )
        )"
    )
}

/// Adds the column to a small table of an earlier release, or fails soon without a change. It gives way to a dump,
/// whose snapshot may be older than the rewrite.
pub(super) fn upgrade(table: &str) -> String {
    format!(
        "SET LOCAL lock_timeout = '500ms'; SET LOCAL statement_timeout = '3s';
        DO $$ BEGIN
            IF pg_total_relation_size('{table}') > {REWRITTEN_BYTES_MAX} THEN RETURN; END IF;
            {};
            PERFORM FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'pg_dump';
            IF FOUND THEN RAISE 'Tickwire does not add checksums while pg_dump runs'; END IF;
        END $$",
        add_column(table)
    )
}
