//! The table and its queries.

use std::borrow::Cow;

use bytes::Bytes;
use tokio_postgres::Row;

use super::checksum;
use crate::{Entry, StoreError, StoreStamp, damage::CheckedRow, format::FormatVersions, pages::BYTES_MAX};

/// The format of a new table. Raise it with every change of the table or of its contents. Format 1 has the same
/// columns, so such a table needs no conversion. The column with the checksums is optional, and does not count.
pub(super) const WRITTEN: FormatVersions =
    FormatVersions { format: 2, oldest_reader: 2, oldest_version: Cow::Borrowed("0.7.0") };

/// The advisory lock under which a table is created: "tickwire" in ASCII.
const CREATION_LOCK: i64 = i64::from_be_bytes(*b"tickwire");

/// The status counts the entries of a table up to this size. Of a larger one it reads as much, in random places, and estimates the rest.
const COUNTED_BYTES_MAX: u64 = 64 << 20;

/// Begins the transaction that reads a page. Until PostgreSQL has analyzed a new table, it would sort the whole rest of the table for each page. So
/// this allows only scans in the order of the index.
pub(super) const BEGIN_SCAN: &str =
    "BEGIN READ ONLY; SET LOCAL enable_sort = off; SET LOCAL enable_bitmapscan = off; SET LOCAL enable_seqscan = off";

/// The queries of a table. They need no state of the session, since a pooler such as PgBouncer can give every transaction to another connection of
/// the server.
#[derive(Debug)]
pub(super) struct Queries {
    /// Its parameter is the name. It returns whether the table exists, its comment, whether the server supports
    /// checksums, and whether this role can add them.
    pub(super) find: String,
    pub(super) create: String,
    /// Its parameters are the start and the end of the keys, and the maximum number of rows.
    pub(super) page: String,
    /// The same from the greatest key on.
    pub(super) page_back: String,
    /// Its parameter is a list of keys.
    pub(super) read: String,
    /// Its parameters are the keys to delete with the newest stamps that may disappear, the keys, stamps and values to put, and again keys and stamps:
    /// those of puts that may replace newer values.
    pub(super) commit: String,
    /// The same for a server without checksums. PostgreSQL 10 lacks their function.
    pub(super) unchecked_commit: String,
    pub(super) status: String,
    /// The quoted name of the table.
    pub(super) table: String,
}

impl Queries {
    /// `table` is the name of the table, with or without its schema.
    pub(super) fn new(table: &str) -> Result<Self, StoreError> {
        let is_name = |part: &str| {
            (1..=63).contains(&part.len()) && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
        };
        if table.split('.').count() > 2 || !table.split('.').all(is_name) {
            let expected = "expected TABLE or SCHEMA.TABLE, of letters, digits and underscores";
            return Err(StoreError::Config(format!("the table name `{table}` is not allowed: {expected}")));
        }
        let table = format!("\"{}\"", table.replace('.', "\".\""));
        let name_format = name_format(&table, &WRITTEN);
        let add_checksums = checksum::add_column(&table);
        // Rows are often rewritten. With free space in its page, a new version of a row needs no new entry in the index.
        let create = format!(
            "DO $$ BEGIN
                PERFORM pg_advisory_xact_lock({CREATION_LOCK});
                IF to_regclass('{table}') IS NULL THEN
                    CREATE TABLE {table} (key bytea PRIMARY KEY, stamp bytea NOT NULL, value bytea NOT NULL) WITH (fillfactor = 70);
                    {name_format};
                    {add_checksums};
                END IF;
            END $$"
        );
        let [page, page_back] = ["key", "key DESC"].map(|order| page_query(&table, order));
        let read = format!("SELECT * FROM {table} WHERE key = ANY($1)");

        let commit = commit_query(&table, &checksum::is_damaged());
        let unchecked_commit = commit_query(&table, "false");
        let has_checksums = checksum::has_column(&table);

        // The estimate of the entries is rounded up, so that it does not look as if entries were missing.
        let status = format!(
            "WITH size AS (SELECT greatest(1, pg_relation_size('{table}') / {COUNTED_BYTES_MAX}.0) AS factor),
            counted AS (
                SELECT count(*) AS entries, coalesce(sum(octet_length(key) + octet_length(stamp) + octet_length(value)), 0) AS bytes
                FROM {table} TABLESAMPLE SYSTEM (100 / greatest(1, pg_relation_size('{table}') / {COUNTED_BYTES_MAX}.0))
            )
            SELECT (entries * factor * CASE factor WHEN 1 THEN 1 ELSE 1.03 END)::bigint, (bytes * factor)::bigint,
            pg_total_relation_size('{table}'), {has_checksums} FROM size, counted"
        );
        let find = format!(
            "SELECT to_regclass($1) IS NOT NULL, obj_description(to_regclass($1), 'pg_class'), {}, {}",
            checksum::IS_SUPPORTED,
            checksum::can_upgrade()
        );
        Ok(Self { find, create, page, page_back, read, commit, unchecked_commit, status, table })
    }
}

/// The statement that writes the versions.
fn name_format(table: &str, FormatVersions { format, oldest_reader, oldest_version }: &FormatVersions) -> String {
    let versions = format!("format={format} oldest_reader={oldest_reader} oldest_version={oldest_version}");
    format!("COMMENT ON TABLE {table} IS 'Tickwire state, {versions}'")
}

fn page_query(table: &str, order: &str) -> String {
    format!(
        "SELECT * FROM (
            SELECT *, sum(octet_length(value)) OVER (ORDER BY {order}) - octet_length(value) AS bytes_before FROM (
                SELECT * FROM {table}
                WHERE key >= $1 AND ($2::bytea IS NULL OR key < $2) ORDER BY {order} LIMIT $3
            ) AS rows
        ) AS page WHERE bytes_before < {BYTES_MAX} ORDER BY {order}"
    )
}

/// The stamp of a row that `is_damaged` cannot be trusted, so it does not protect the row.
fn commit_query(table: &str, is_damaged: &str) -> String {
    format!(
        "WITH deleted AS (
            DELETE FROM {table} AS stored USING unnest($1, $2) AS change (key, stamp)
            WHERE stored.key = change.key AND (stored.stamp <= change.stamp OR {is_damaged})
        )
        INSERT INTO {table} AS stored (key, stamp, value) SELECT * FROM unnest($3, $4, $5)
        ON CONFLICT (key) DO UPDATE SET stamp = excluded.stamp, value = excluded.value
        WHERE stored.stamp <= excluded.stamp OR stored.stamp <= ($7)[array_position($6, stored.key)]
        OR {is_damaged}"
    )
}

/// The versions in the comment of the table.
pub(super) fn read_versions(comment: &str) -> Option<FormatVersions> {
    let text = |name: &str| comment.split([' ', ',']).find_map(|word| word.strip_prefix(name));
    Some(FormatVersions {
        format: text("format=")?.parse().ok()?,
        oldest_reader: text("oldest_reader=")?.parse().ok()?,
        oldest_version: text("oldest_version=")?.to_owned().into(),
    })
}

pub(super) fn read_row(row: &Row) -> Result<CheckedRow, tokio_postgres::Error> {
    let key = row.try_get("key")?;
    let stamp = row.try_get("stamp")?;
    let value = row.try_get("value")?;
    let is_damaged = match row.columns().iter().position(|column| column.name() == checksum::COLUMN) {
        Some(column) => !row.try_get(column).is_ok_and(|stored| checksum::matches(stored, [key, stamp, value])),
        None => false,
    };

    // A stamp of another length was not written by this program. The oldest possible stamp lets any put replace it.
    let stamp = StoreStamp::from_bytes(stamp).unwrap_or_default();
    let entry = Entry { key: Bytes::copy_from_slice(key), stamp, value: Bytes::copy_from_slice(value) };
    Ok(CheckedRow { entry, is_damaged })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comment_of_a_new_table_names_its_format() {
        let create = Queries::new("tickwire_state").unwrap().create;
        let comment = create.split('\'').find(|text| text.starts_with("Tickwire")).unwrap();
        assert_eq!(read_versions(comment), Some(WRITTEN));
        assert_eq!(read_versions("Customers"), None);
    }

    #[test]
    fn table_names_cannot_contain_sql() {
        assert_eq!(Queries::new("public.state_2").unwrap().table, r#""public"."state_2""#);
        for name in ["", "a.", "a.b.c", "a b", "a\"", "a';--"] {
            assert!(Queries::new(name).is_err(), "{name}");
        }
    }
}
