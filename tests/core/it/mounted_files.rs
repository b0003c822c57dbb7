//! Files with keys and instruments take effect without a signal.

use std::{fs, os::unix::fs::symlink, path::PathBuf};

use serde_json::{Value, json};
use tempfile::TempDir;
use tickwire_tests::{Process, eventually};

const FIRST: &str = "the-first-secret-of-the-pricing-engine";
const SECOND: &str = "the-second-secret-of-the-pricing-engine";
const THIRD: &str = "the-third-secret-of-the-pricing-engine";
const READER: &str = "the-secret-of-a-key-that-only-reads";

/// A directory that changes as Kubernetes changes a mounted Secret: its files are links into `..data`, and only that link is replaced.
struct Volume(TempDir);

impl Volume {
    fn new(files: &[(&str, &str)]) -> Self {
        let volume = Self(TempDir::new().unwrap());
        volume.swap(files);
        for (name, _) in files {
            symlink(format!("..data/{name}"), volume.path(name)).unwrap();
        }
        volume
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn swap(&self, files: &[(&str, &str)]) {
        let version = TempDir::new_in(self.0.path()).unwrap().keep();
        for (name, text) in files {
            fs::write(version.join(name), text).unwrap();
        }
        symlink(version, self.path("..data_tmp")).unwrap();
        fs::rename(self.path("..data_tmp"), self.path("..data")).unwrap();
    }

    /// Starts a locked node with the files `pricing`, `reader` and `instruments`.
    async fn serve(&self) -> Process {
        let text = "auth.anonymous.read = false
            market.instruments = 'DIR/instruments'
            auth.key = [
              { name = 'pricing', secret_file = 'DIR/pricing', scopes = ['publish'] },
              { name = 'reader', secret_file = 'DIR/reader', allow = ['ticker:*'] },
            ]";
        fs::write(self.path("tickwire.toml"), text.replace("DIR", self.0.path().to_str().unwrap())).unwrap();
        Process::start_file(&self.path("tickwire.toml"), &[]).await
    }
}

fn files<'a>(pricing: &'a str, reader: &'a str, instruments: &'a str) -> [(&'static str, &'a str); 3] {
    [("pricing", pricing), ("reader", reader), ("instruments", instruments)]
}

async fn publish(node: &Process, key: &str) -> u16 {
    let request = node.client.post(node.url("/v1/quotes")).bearer_auth(key);
    request.json(&json!({"symbol": "ACME", "bid": "1.5"})).send().await.unwrap().status().as_u16()
}

async fn until_status(node: &Process, key: &str, status: u16) {
    eventually("the key has its new permissions", async || (publish(node, key).await == status).then_some(())).await;
}

async fn name_of_acme(node: &Process, key: &str) -> Value {
    let response = node.client.get(node.url("/v1/quotes/ACME")).bearer_auth(key).send().await.unwrap();
    response.json::<Value>().await.unwrap()["instrument"]["name"].take()
}

async fn until_logged(node: &Process, text: &str) {
    eventually(text, async || node.log().contains(text).then_some(())).await;
}

async fn until_reload_is(node: &Process, is_successful: bool) {
    let gauge = async || node.metric("tickwire_config_last_reload_successful", "").await > 0.5;
    eventually("the gauge shows the outcome", async || (gauge().await == is_successful).then_some(())).await;
}

#[tokio::test]
async fn swapped_link_revokes_a_key_and_renames_an_instrument() {
    let volume = Volume::new(&files(FIRST, READER, "symbol,name\nACME,Old\n"));
    let node = volume.serve().await;
    let stream = node.client.get(node.url("/v1/stream?topics=ticker:ACME")).bearer_auth(FIRST).send().await.unwrap();
    // An edit of the configuration itself still waits for SIGHUP.
    fs::write(volume.path("tickwire.toml"), "auth.anonymous.read = true").unwrap();

    for (old, new, name) in [(FIRST, SECOND, "New"), (SECOND, THIRD, "Newer")] {
        volume.swap(&files(new, READER, &format!("symbol,name\nACME,{name}\n")));
        until_status(&node, new, 202).await;
        assert_eq!(publish(&node, old).await, 401);
        eventually("the name is new", async || (name_of_acme(&node, READER).await == name).then_some(())).await;
    }
    assert!(stream.text().await.unwrap().contains("key_withdrawn"));
    assert_eq!(node.get("/v1/quotes/ACME").await.0, 401);
    assert!(!node.log().contains("secret-of"), "a secret is in the log");
}

#[tokio::test]
async fn invalid_files_are_reported_and_do_not_delay_a_revocation() {
    let instruments = "symbol,name\nACME,Old\n";
    let volume = Volume::new(&files(FIRST, READER, instruments));
    let node = volume.serve().await;

    volume.swap(&files(SECOND, "", "symbol,name\nACME,\"New\n"));
    until_status(&node, SECOND, 202).await;
    until_logged(&node, "reader; its API key is revoked").await;
    until_logged(&node, "instruments; its previous content stays in force").await;
    until_reload_is(&node, false).await;
    assert_eq!(publish(&node, READER).await, 401);
    assert_eq!(name_of_acme(&node, SECOND).await, "Old");

    volume.swap(&files(&format!("{SECOND}\n{THIRD}\n"), READER, "symbol,name\n"));
    until_logged(&node, "keep only the new secret").await;
    until_logged(&node, "it lists no instruments").await;
    assert_eq!(name_of_acme(&node, SECOND).await, "Old");

    volume.swap(&files(&format!("{THIRD} \r\n"), READER, instruments));
    until_status(&node, THIRD, 202).await;
    until_reload_is(&node, true).await;
}

#[tokio::test]
async fn emptied_or_deleted_file_revokes_its_key_until_it_is_back() {
    let volume = Volume::new(&files(FIRST, READER, "symbol"));
    let node = volume.serve().await;
    let stream = node.client.get(node.url("/v1/stream?topics=ticker:ACME")).bearer_auth(READER).send().await.unwrap();

    fs::write(volume.path("pricing"), "").unwrap();
    fs::remove_file(volume.path("reader")).unwrap();
    until_status(&node, FIRST, 401).await;
    assert!(stream.text().await.unwrap().contains("key_withdrawn"));

    fs::write(volume.path("pricing"), FIRST).unwrap();
    until_status(&node, FIRST, 202).await;
}

#[tokio::test]
async fn key_takes_the_secret_of_another_only_when_that_one_has_changed() {
    let volume = Volume::new(&files(FIRST, READER, "symbol"));
    let node = volume.serve().await;
    fs::write(volume.path("pricing"), READER).unwrap();
    until_logged(&node, "another API key has the same secret").await;
    until_status(&node, FIRST, 401).await;
    assert_eq!(publish(&node, READER).await, 403);

    fs::write(volume.path("reader"), SECOND).unwrap();
    until_status(&node, READER, 202).await;
    assert_eq!([publish(&node, FIRST).await, publish(&node, SECOND).await], [401, 403]);
}

#[tokio::test]
async fn files_of_variables_replace_the_list_of_keys_and_the_secret_of_tokens() {
    let first = json!([{"name": "first", "secret": FIRST, "scopes": ["publish"]}]).to_string();
    let volume = Volume::new(&[("keys", &first), ("tokens", FIRST), ("second", "")]);
    let node = Process::start_with_variables(vec![
        ("TICKWIRE_AUTH__KEY_FILE", volume.path("keys")),
        ("TICKWIRE_AUTH__JWT__HS256_SECRET_FILE", volume.path("tokens")),
    ])
    .await;
    let secret = format!("auth.jwt.hs256_secret={READER}");
    let token = node.cli(&["token", "--sub", "ann", "--set", &secret]).output().await.unwrap().stdout;
    let token = String::from_utf8(token).unwrap();
    let reads =
        async || node.client.get(node.url("/v1/quotes")).bearer_auth(token.trim()).send().await.unwrap().status();
    assert_eq!(reads().await, 401);

    let second = json!([{"name": "second", "secret_file": volume.path("second"), "scopes": ["publish"]}]).to_string();
    volume.swap(&[("keys", &second), ("tokens", READER)]);
    until_logged(&node, "no such file").await;
    fs::write(volume.path("second"), SECOND).unwrap();
    until_status(&node, SECOND, 202).await;
    assert_eq!(publish(&node, FIRST).await, 401);
    eventually("the token is accepted", async || (reads().await == 200).then_some(())).await;

    fs::write(volume.path("keys"), &first[..first.len() - 3]).unwrap();
    fs::write(volume.path("second"), THIRD).unwrap();
    until_status(&node, THIRD, 202).await;
    until_logged(&node, "is not a list of tables").await;

    fs::write(volume.path("keys"), "").unwrap();
    fs::remove_file(volume.path("tokens")).unwrap();
    until_status(&node, THIRD, 401).await;
    eventually("the token is refused", async || (reads().await == 401).then_some(())).await;
    assert!(!node.log().contains("secret-of"), "a secret is in the log");
}
