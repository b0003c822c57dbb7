//! The column with the checksums.

use tickwire_store::Warning;
use tokio::task::JoinSet;
use tokio_postgres::{Client, NoTls};

use super::*;
use crate::damaged_rows;

impl Postgres {
    async fn client(&self) -> (Client, JoinSet<Result<(), tokio_postgres::Error>>) {
        let (client, connection) = tokio_postgres::connect(&self.server.url(), NoTls).await.unwrap();
        (client, JoinSet::from_iter([connection]))
    }

    fn execute(&self, sql: &str) {
        self.server.execute(&sql.replace("{table}", &self.table));
    }

    fn create_as_0_6_0(&self) {
        self.execute(
            "CREATE TABLE {table} (key bytea PRIMARY KEY, stamp bytea NOT NULL, value bytea NOT NULL)
            WITH (fillfactor = 70);
            COMMENT ON TABLE {table} IS 'Tickwire state, format=1 oldest_reader=1 oldest_version=0.3.0'",
        );
    }

    /// Changes rows but not their checksums, as a faulty disk does.
    fn damage(&self, updates: &str) {
        let column = "attrelid = '{table}'::regclass AND attname = 'checksum'";
        let generate = |kind| format!("UPDATE pg_attribute SET attgenerated = '{kind}' WHERE {column}");
        self.execute(&format!("{}; {updates}; {}", generate(""), generate("s")));
    }

    async fn has_checksums(&self) -> bool {
        let (client, _driver) = self.client().await;
        client.batch_execute(&format!("SELECT checksum FROM {}", self.table)).await.is_ok()
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn damaged_value_stamp_or_key_costs_only_its_row() {
    let postgres = Postgres::start().await;
    let store = postgres.open().await;
    damaged_rows::fill(&*store).await;
    store.commit(vec![behaviour::delete("c"), put("d", 5, "d")]).await.unwrap();

    postgres.damage(
        "UPDATE {table} SET value = set_bit(value, 7, 1) WHERE key = 'a';
        UPDATE {table} SET stamp = set_bit(stamp, 7, 1) WHERE key = 'b';
        UPDATE {table} SET key = 'c' WHERE key = 'd'",
    );
    damaged_rows::damage_is_reported_and_can_be_replaced(&*store).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL and PgBouncer"]
async fn first_commit_of_the_owner_protects_old_rows() {
    let pooler = PgBouncer::start().await;
    let postgres = &pooler.postgres;
    postgres.create_as_0_6_0();
    postgres.execute("CREATE ROLE clerk LOGIN PASSWORD 'x'; GRANT SELECT, INSERT, UPDATE, DELETE ON {table} TO clerk");
    let url = format!("postgres://clerk:x@127.0.0.1:{}/postgres", postgres.server.port);
    let clerk = expect_saving(postgres, &url).await;
    assert_eq!(clerk.commit(vec![put("a", 0, "")]).await.unwrap().outdated, 1);
    assert_eq!(clerk.commit(vec![put("a", 1, "old")]).await.unwrap().stored, 1);

    let owner = pooler.open().await;
    assert_eq!(scan(&*owner, b"").await.len(), 1);
    assert!(!postgres.has_checksums().await);

    owner.commit(vec![put("b", 1, "new")]).await.unwrap();
    assert_eq!(scan(&*clerk, b"").await.len(), 2);
    postgres.damage("UPDATE {table} SET value = 'odd' WHERE key = 'a'");
    assert_eq!(clerk.check().await.unwrap().len(), 1);
    assert_eq!(clerk.commit(vec![put("a", 0, "")]).await.unwrap().stored, 1);

    // The restore of an old backup takes the column away again.
    postgres.execute("ALTER TABLE {table} DROP COLUMN checksum");
    owner.commit(vec![put("c", 1, "new")]).await.unwrap();
    assert_eq!(scan(&*owner, b"").await.len(), 3);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn old_table_stays_as_it_is_if_a_rewrite_would_harm_others() {
    let postgres = Postgres::start_alone().await;
    postgres.create_as_0_6_0();
    let (other, _driver) = postgres.client().await;
    let obstacles = [
        ("BEGIN; SELECT FROM {table}", "COMMIT"),
        ("SET application_name = pg_dump", "RESET application_name"),
        ("ALTER ROLE postgres SET default_transaction_isolation = serializable", "ALTER ROLE postgres RESET ALL"),
        ("GRANT SELECT (key) ON {table} TO PUBLIC", "REVOKE SELECT (key) ON {table} FROM PUBLIC"),
    ];

    for (begin, end) in obstacles {
        other.batch_execute(&begin.replace("{table}", &postgres.table)).await.unwrap();
        let store = expect_saving(&postgres, &postgres.server.url()).await;
        assert_eq!(store.status().await.unwrap().warnings, [Warning::NoChecksums], "{begin}");
        assert!(!postgres.has_checksums().await, "{begin}");
        other.batch_execute(&end.replace("{table}", &postgres.table)).await.unwrap();
    }

    let store = expect_saving(&postgres, &postgres.server.url()).await;
    assert_eq!(store.status().await.unwrap().warnings, []);
    assert!(postgres.has_checksums().await);
}
