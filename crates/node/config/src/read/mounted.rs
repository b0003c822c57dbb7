//! Finds the files with secrets, instruments and the cluster's size that a configuration names, and reads single ones again.
//!
//! Each file is checked as at the start, but on its own: a broken list of instruments must not delay the revocation of a key.

use std::{
    collections::HashMap,
    fmt,
    path::{Path, PathBuf},
    sync::{Arc, LazyLock},
};

use tickwire_auth::STRONG_SECRET_BYTES;

use super::{auth, bars, books, market};
use crate::{
    ApiKeyConfig, AuthConfig, Config, Entry, Extension, Host, Origin, Secret, Sources, dev_key,
    layers::{Item, TreeNode, read_secret, read_secret_file},
    overrides::{key_of_file_variable, raw_value},
    reader::{Reader, Section},
};

/// A file whose changes take effect without a signal.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct MountedFile {
    pub path: PathBuf,
    pub role: FileRole,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum FileRole {
    /// The secret of the API key with this name.
    ApiKey(String),
    TokenSecret,
    /// The same from `TICKWIRE_AUTH__JWT__HS256_SECRET_FILE`. Its content can have quotes, as the value of any variable can.
    TokenSecretVariable,
    Instruments,
    /// All API keys, from `TICKWIRE_AUTH__KEY_FILE`.
    KeyList,
    /// From `TICKWIRE_CLUSTER__EXPECT_FILE`, so that scaling a cluster restarts no node.
    ExpectedNodes,
}

/// The tables that must be read again when a mounted file changes what they mean. None of them has a secret.
#[derive(Clone)]
pub(crate) struct KeptSections(Arc<TreeNode>);

impl KeptSections {
    pub(super) fn of(root: &Section<'_>) -> Self {
        let keep = |name: &str| Some((name.to_owned(), root.peek(name)?.clone()));
        let tables = ["bars", "books", "channel", "market", "topics"].into_iter().filter_map(keep);
        Self(Arc::new(TreeNode::new(Origin::Default, Item::Table(tables.collect()))))
    }
}

impl fmt::Debug for KeptSections {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("KeptSections")
    }
}

/// The settings in force with the present content of some files.
#[derive(Debug)]
pub struct Reread {
    pub config: Config,
    /// The files that are invalid, each with the cause and the effect.
    pub refused: HashMap<MountedFile, String>,
    pub warnings: Vec<String>,
    /// A new list has read the secrets of its keys, which may now be in other files.
    pub has_new_key_list: bool,
}

impl MountedFile {
    /// The entries of a configuration mask the paths of secrets, so this reads the sources again. Pipes are left out, because they can be read only
    /// once. Blocks.
    pub fn all(mut sources: Sources, config: &Config, extensions: &[Extension]) -> Vec<Self> {
        let is_pipe = |path: &Path| path.metadata().is_ok_and(|metadata| !metadata.is_file());
        sources.file.take_if(|path| is_pipe(path));
        sources.env.retain(|(name, path)| key_of_file_variable(name).is_none() || !is_pipe(path.as_ref()));
        let tree = sources.clone().merged(&Host { extensions, ..Host::default() }).tree;
        let file_of_variable = |origin: Origin| {
            let Origin::Env(variable) = origin else { return None };
            let found = sources.env.iter().find(|(name, _)| **name == *variable)?;
            Some((key_of_file_variable(&variable)?, found.1.clone()))
        };
        let from_variable = |s: &Section<'_>, key: &str| {
            file_of_variable(s.origin_of(key)).filter(|(name, _)| *name == s.key(key)).map(|(_, path)| path)
        };
        let mut files = Vec::new();
        let mut add = |path: Option<String>, role| files.extend(path.map(|path| Self { path: path.into(), role }));
        Reader::default().root(&tree, |root| {
            root.section("cluster", |s| add(from_variable(s, "expect"), FileRole::ExpectedNodes));
            root.section("auth", |s| {
                s.section("jwt", |s| {
                    add(s.secret_file("hs256_secret"), FileRole::TokenSecret);
                    add(from_variable(s, "hs256_secret"), FileRole::TokenSecretVariable);
                });
                add(from_variable(s, "key"), FileRole::KeyList);
                s.sections("key", |s| add(s.secret_file("secret"), FileRole::ApiKey(s.value("name", String::new()))));
            });
        });
        files.extend(config.instruments_file.clone().map(|path| Self { path, role: FileRole::Instruments }));
        files.retain(|file| !is_pipe(&file.path));
        files
    }
}

/// Reads the files into a copy of the settings. Blocks.
pub fn reread(config: &Config, files: &[MountedFile]) -> Reread {
    let mut new =
        Reread { config: config.clone(), refused: HashMap::new(), warnings: Vec::new(), has_new_key_list: false };
    for file in files {
        let read = match file.role {
            FileRole::TokenSecret => new.read_token_secret(("secret_file", text(file.path.display()))),
            FileRole::TokenSecretVariable => {
                content_of(&file.path).and_then(|it| new.read_token_secret(("secret", it)))
            }
            FileRole::Instruments => new.read_instruments(),
            FileRole::KeyList => content_of(&file.path).and_then(|list| new.read_key_list(list)),
            FileRole::ExpectedNodes => content_of(&file.path).and_then(|count| new.read_expected_nodes(count)),
            FileRole::ApiKey(_) => Ok(()),
        };
        if let Err(cause) = read {
            new.refuse(file, &cause);
        }
    }
    if !new.has_new_key_list {
        new.read_key_secrets(config, files);
    }
    new
}

fn text(value: impl ToString) -> TreeNode {
    TreeNode::new(Origin::Default, Item::Text(value.to_string()))
}

fn table<const N: usize>(keys: [(&str, TreeNode); N]) -> TreeNode {
    TreeNode::new(Origin::Default, Item::Table(keys.map(|(key, node)| (key.to_owned(), node)).into()))
}

/// The value that a variable reads from a file.
fn content_of(path: &Path) -> Result<TreeNode, String> {
    let file: Arc<str> = path.to_string_lossy().into();
    Ok(raw_value(&read_secret(&file)?, &Origin::File { file, line: 1, column: 1 }))
}

/// Stands in for a revoked secret until its file is valid again. It stays the same, because that file is read again and
/// again.
fn unknown_secret(owner: &str) -> Secret {
    static RANDOM: LazyLock<Secret> =
        LazyLock::new(|| dev_key::random("").expect("a node that has started has random bytes"));
    Secret::new(format!("{}{owner}", String::from_utf8_lossy(RANDOM.expose())))
}

impl Reread {
    /// Operators revoke a secret by emptying, overwriting or deleting its file, so it must not outlive that.
    fn refuse(&mut self, file: &MountedFile, cause: &str) {
        let content = match read_secret_file(&file.path) {
            Err(error) if error.is_transient() => {
                self.refused.insert(file.clone(), format!("its previous content stays in force: {cause}"));
                return;
            }
            read => read.unwrap_or_default(),
        };

        let is_gone =
            |secret: &Secret| content.lines().all(|line| line.trim().as_bytes() != secret.expose().trim_ascii());
        let revoke = |key: &mut ApiKeyConfig| key.secret = unknown_secret(&key.name);
        let AuthConfig { keys, jwt, .. } = &mut self.config.auth;

        let effect = match &file.role {
            FileRole::ApiKey(name)
                if let Some(key) = keys.iter_mut().find(|key| key.name == *name && is_gone(&key.secret)) =>
            {
                revoke(key);
                "its API key is revoked"
            }
            FileRole::TokenSecret | FileRole::TokenSecretVariable => {
                jwt.hs256_secret = Some(unknown_secret(""));
                "its secret verifies no tokens"
            }
            // A typing error in a list must not lock all publishers out.
            FileRole::KeyList if content.trim().is_empty() => {
                keys.iter_mut().for_each(revoke);
                "all API keys are revoked"
            }
            _ => "its previous content stays in force",
        };
        self.refused.insert(file.clone(), format!("{effect}: {cause}"));
    }

    fn read_token_secret(&mut self, setting: (&str, TreeNode)) -> Result<(), String> {
        let (secret, _) = self.checked(&table([setting]), |s| s.secret("secret", STRONG_SECRET_BYTES))?;
        self.config.auth.jwt.hs256_secret = Some(secret);
        Ok(())
    }

    fn read_expected_nodes(&mut self, count: TreeNode) -> Result<(), String> {
        let tree = table([("cluster", table([("expect", count)]))]);
        let (count, entries) = self.checked(&tree, |root| root.section("cluster", |s| s.option::<u32>("expect")))?;
        self.config.entries.retain(|entry| entry.key != "cluster.expect");
        self.config.entries.extend(entries);
        self.config.cluster.expect = Some(count);
        Ok(())
    }

    fn read_key_list(&mut self, list: TreeNode) -> Result<(), String> {
        let tree = table([("auth", table([("key", list)]))]);
        let read = |s: &Section<'_>| (auth::auth(s, false, false), auth::has_reader_keys(s));
        let (((auth, details), has_reader_keys), entries) =
            self.checked(&tree, |root| Some(root.section("auth", read)))?;
        let is_of_key = |entry: &Entry| entry.key.starts_with("auth.key[");
        self.config.entries.retain(|entry| !is_of_key(entry));
        self.config.entries.extend(entries.into_iter().filter(is_of_key));
        self.config.auth.keys = auth.keys;
        self.has_new_key_list = true;
        self.config.edge_keys = details.edge_keys;
        self.config.reader_keys = details.reader_keys;
        self.config.psk_encodings = details.psk_encodings;

        if has_reader_keys {
            self.close_prices_by_default();
        }
        Ok(())
    }

    /// A key that lists its topics would restrict nothing if a visitor got the same prices without it.
    fn close_prices_by_default(&mut self) {
        let config = &mut self.config;
        let is_default = |entry: &Entry| entry.key == "auth.anonymous.read" && entry.origin == Origin::Default;
        let Some(entry) = config.entries.iter_mut().find(|entry| is_default(entry)) else { return };
        entry.value = Some(false.to_string());
        config.auth.anonymous.read = false;

        let tree = Arc::clone(&config.kept_sections.0);
        let reader = Reader::default();
        reader.root(&tree, |root| {
            (_, config.books_join) = root.section("books", |s| books::books(s, config.auth.anonymous));
            super::set_channel_rules(root, config);
        });
        config.apply_extensions();

        for new in reader.finish().entries.into_iter().filter(|entry| !entry.needs_restart) {
            if let Some(old) = config.entries.iter_mut().find(|old| old.key == new.key) {
                *old = new;
            }
        }
    }

    fn read_key_secrets(&mut self, old: &Config, files: &[MountedFile]) {
        let places: HashMap<_, usize> = old.auth.keys.iter().map(|key| &key.name).zip(0..).collect();
        let mut changed = Vec::new();
        for file in files {
            let FileRole::ApiKey(name) = &file.role else { continue };
            let Some(&place) = places.get(name) else { continue };
            let encoding = if self.config.psk_encodings.is_hex(name) { "hex" } else { "text" };
            let tree = table([("secret_file", text(file.path.display())), ("psk_encoding", text(encoding))]);
            match self.checked(&tree, |s| auth::key_secret(s).0) {
                Ok((secret, _)) if secret == old.auth.keys[place].secret => {}
                Ok((secret, _)) if auth::has_several_lines(&secret) => {
                    self.refuse(file, "it has several lines; keep only the new secret");
                }
                Ok((secret, _)) => {
                    self.config.auth.keys[place].secret = secret;
                    changed.push((place, file));
                }
                Err(cause) => self.refuse(file, &cause),
            }
        }
        self.refuse_shared_secrets(old, changed);
    }

    /// Reads `[bars]` too, because the calendar must know the markets of the instruments.
    fn read_instruments(&mut self) -> Result<(), String> {
        let tree = Arc::clone(&self.config.kept_sections.0);
        let delays = self.config.delays.clone();
        let is_edge = self.config.is_edge;
        let ((instruments, bars), _) = self.checked_part(&tree, |root| {
            let instruments = root.section("market", market::instruments);
            let (bars, _) = root.section("bars", |s| bars::bars(s, instruments.as_ref(), &delays, is_edge));
            Some((instruments?, bars))
        })?;
        // A failed export often leaves only the header.
        if instruments.file.instruments.is_empty() && !self.config.instruments.is_empty() {
            return Err("it lists no instruments; to remove them all, send SIGHUP or restart the node".to_owned());
        }
        self.config.instruments = Arc::new(instruments.file.instruments);
        self.config.bars = bars;
        Ok(())
    }

    /// Reads a tree that must have no other keys.
    fn checked<T>(
        &mut self,
        tree: &TreeNode,
        read: impl FnOnce(&Section<'_>) -> Option<T>,
    ) -> Result<(T, Vec<Entry>), String> {
        self.checked_part(tree, |root| {
            let value = read(root);
            root.report_unknown();
            value
        })
    }

    fn checked_part<T>(
        &mut self,
        tree: &TreeNode,
        read: impl FnOnce(&Section<'_>) -> Option<T>,
    ) -> Result<(T, Vec<Entry>), String> {
        let reader = Reader::default();
        let value = reader.root(tree, read);
        let findings = reader.finish();
        self.warnings.extend(findings.warnings.iter().map(ToString::to_string));
        let causes: Vec<_> = findings.problems.iter().map(ToString::to_string).collect();
        Ok((value.filter(|_| causes.is_empty()).ok_or_else(|| causes.join("; "))?, findings.entries))
    }

    /// Two keys with one secret would get each other's scopes. This runs last, because a rotation can pass a secret from one key to another.
    fn refuse_shared_secrets(&mut self, old: &Config, mut changed: Vec<(usize, &MountedFile)>) {
        let keys = &self.config.auth.keys;
        let mut uses: HashMap<_, usize> = HashMap::new();
        keys.iter().for_each(|key| *uses.entry(key.secret.expose().trim_ascii()).or_default() += 1);
        changed.retain(|(place, _)| uses[keys[*place].secret.expose().trim_ascii()] > 1);

        for (place, file) in changed {
            self.config.auth.keys[place].clone_from(&old.auth.keys[place]);
            self.refuse(file, "another API key has the same secret; create a new one with: openssl rand -hex 32");
        }
    }
}
