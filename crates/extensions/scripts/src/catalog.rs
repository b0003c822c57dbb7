//! The catalog lists the scripts of the cluster. It is an internal shared state, so it is ordered, replicated and saved
//! like any other state, and supports conditional changes.
//!
//! The record `script:NAME` has the [`Versions`] of a script. The record `file:NAME@VERSION` has a file, deflated and
//! in base64.

use std::{
    collections::BTreeMap,
    io::{Read as _, Write as _},
    sync::{Arc, LazyLock},
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use flate2::{Compression, read::DeflateDecoder, write::DeflateEncoder};
use serde_json::{Map, Value, json};
use tickwire_access::topic_names::SCRIPTS_STATE;
use tickwire_logic::{FILE_BYTES_MAX, VersionChange, VersionError, VersionId, Versions};
use tickwire_market::Moment;
use tickwire_pubsub::{Stamp, Topic};
use tickwire_shared::settings::StateConfig;
use tokio::sync::watch;

use super::{
    ScriptError,
    states::{StateCopies, StateCopy},
};

const SCRIPTS_MAX: usize = 256;

/// How often a change is attempted if it conflicts with other changes to the same script.
const ATTEMPTS: usize = 10;

/// The limits of the catalog. Its total size is the largest that nodes can send each other.
static RULE: LazyLock<StateConfig> = LazyLock::new(|| StateConfig {
    record_bytes: 2 * FILE_BYTES_MAX,
    records: 100_000,
    bytes: 48 << 20,
    ..StateConfig::DEFAULT
});

#[derive(Debug)]
pub(super) struct Catalog(Arc<StateCopy>);

pub(super) fn script_key(name: &str) -> String {
    format!("script:{name}")
}

pub(super) fn file_key(name: &str, id: &VersionId) -> String {
    format!("file:{name}@{id}")
}

impl Catalog {
    /// Waits until this node has a copy of the catalog.
    pub(super) async fn open(states: &StateCopies) -> Option<Self> {
        states.open(&Topic::new(SCRIPTS_STATE).expect("the topic is short")).await.map(Self)
    }

    pub(super) fn changes(&self) -> watch::Receiver<Stamp> {
        self.0.changes()
    }

    /// The versions of all scripts, by their names.
    pub(super) fn scripts(&self) -> BTreeMap<String, Versions> {
        let keys = self.0.keys();
        let names = keys.iter().filter_map(|key| key.strip_prefix("script:"));
        names.filter_map(|name| Some((name.to_owned(), self.versions(name)?))).collect()
    }

    pub(super) fn versions(&self, name: &str) -> Option<Versions> {
        serde_json::from_slice(&self.0.read(&script_key(name)).json?).ok()
    }

    /// The record with the [compressed](compress) file of a version.
    pub(super) fn file(&self, name: &str, id: &VersionId) -> Option<Bytes> {
        self.0.read(&file_key(name, id)).json
    }

    /// Changes the versions of a script, or removes the script if `change` is `None`. `file` is the compressed file of
    /// a push.
    pub(super) async fn change(
        &self,
        name: &str,
        change: Option<&VersionChange>,
        file: Option<&str>,
    ) -> Result<Versions, ScriptError> {
        let key = script_key(name);
        for _ in 0..ATTEMPTS {
            let record = self.0.read(&key);
            let before = record.json.as_ref().and_then(|json| serde_json::from_slice::<Versions>(json).ok());
            if before.is_none() {
                self.check_new(name, change)?;
            }

            let before = before.unwrap_or_default();
            let after = change.map(|change| before.changed(change, Moment::now().unix_us)).transpose();
            let after = after.map_err(|error| not_possible(name, &error))?.unwrap_or_default();

            let is_gone = |id: &&VersionId| after.kept.iter().all(|kept| kept.id != **id);
            let mut drop: Vec<_> =
                before.kept.iter().map(|kept| &kept.id).filter(is_gone).map(|id| file_key(name, id)).collect();
            let mut put = Map::new();
            match change {
                Some(_) => put.extend([(key.clone(), json!(after))]),
                None => drop.push(key.clone()),
            }
            if let (Some(VersionChange::Push { id, .. }), Some(file)) = (change, file) {
                put.insert(file_key(name, id), Value::from(file));
            }

            let json = json!({"put": put, "drop": drop, "if": {&key: record.seq}, "epoch": record.epoch}).to_string();
            match self.0.change(&json.into(), &RULE).await {
                Ok(true) => return Ok(after),
                Ok(false) => {}
                Err(problem) if problem.code == "state_full" => {
                    let message =
                        "the versions of all scripts would have more than 48 MiB; remove a script that is not needed";
                    return Err(ScriptError::new("too_many_scripts", message));
                }
                Err(problem) if problem.code == "not_at_edge" => return Err(ScriptError::not_at_edge()),
                Err(problem) => return Err(ScriptError::new("logic_unavailable", problem.message)),
            }
        }
        Err(ScriptError::new("logic_unavailable", "others change the script at the same time; try again"))
    }

    fn check_new(&self, name: &str, change: Option<&VersionChange>) -> Result<(), ScriptError> {
        if !matches!(change, Some(VersionChange::Push { .. })) {
            return Err(ScriptError::no_script(name));
        }
        if self.scripts().len() >= SCRIPTS_MAX {
            return Err(ScriptError::new(
                "too_many_scripts",
                format!("the cluster has {SCRIPTS_MAX} scripts; remove one"),
            ));
        }
        Ok(())
    }
}

fn not_possible(name: &str, error: &VersionError) -> ScriptError {
    ScriptError::new("no_such_version", format!("{name}: {error}"))
}

/// Turns a file into the text of its record.
pub(super) fn compress(file: &[u8]) -> String {
    let mut encoder = DeflateEncoder::new(Vec::new(), Compression::default());
    let deflated = encoder.write_all(file).and_then(|()| encoder.finish());
    STANDARD.encode(deflated.expect("writing to memory does not fail"))
}

/// Reads the file from its record. `None` if the record is damaged.
pub(super) fn decompress(record: &[u8]) -> Option<Vec<u8>> {
    let deflated = STANDARD.decode(serde_json::from_slice::<String>(record).ok()?).ok()?;
    let mut file = Vec::new();
    DeflateDecoder::new(&deflated[..]).take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut file).ok()?;
    Some(file)
}
