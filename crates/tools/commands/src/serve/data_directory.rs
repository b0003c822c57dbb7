//! The data directory of a node whose configuration names none.

use std::{
    fs::{self, DirBuilder, File, TryLockError},
    io,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
};

use tickwire_config::{Config, Origin, Sources};
use tickwire_custom::Program;

use crate::failure::Failure;

/// It comes before all other defaults of `store.path`.
const DIRECTORY_VARIABLE: &str = "STATE_DIRECTORY";

/// Keeps other nodes with port 0 out of a directory until it is dropped.
pub(super) struct Claim {
    directory: PathBuf,
    _lock: File,
}

/// Makes sure that the node has a store unless its operator wants none, and that no other node has the same one.
pub(super) fn choose(config: &mut Config, sources: &mut Sources, program: &Program) -> Result<Option<Claim>, Failure> {
    let is_set = |key: &str| config.entries.iter().any(|entry| entry.key == key && entry.origin != Origin::Default);
    if config.store.place.is_none() && !is_set("store.kind") && !is_set("edge.core") {
        return Err(Failure::usage(
            "the node has no data directory, because neither HOME nor XDG_DATA_HOME names one; set store.path, or set \
             store.kind = \"none\" to keep no data",
        ));
    }

    let Some(default) = config.store.directory().filter(|_| !is_set("store.path")) else { return Ok(None) };
    if config.listen.http.port() != 0 {
        mention_other_directories(default);
        return Ok(None);
    }

    // If the directory cannot be written, the store reports that.
    let Ok(claim) = claim_first_free(default) else { return Ok(None) };
    if claim.directory != default {
        // As part of the sources, the choice also holds for a reload.
        sources.env.retain(|(name, _)| name != DIRECTORY_VARIABLE);
        sources.env.push((DIRECTORY_VARIABLE.to_owned(), claim.directory.display().to_string()));
        *config = program.load(sources.clone(), tickwire_server::EXTENSIONS)?;
    }
    Ok(Some(claim))
}

/// After a change of its port, a node seems to have lost its data.
fn mention_other_directories(own: &Path) {
    let Some(parent) = own.parent().filter(|_| !own.exists()) else { return };
    let others = fs::read_dir(parent).into_iter().flatten().flatten();

    if others.map(|entry| entry.path()).any(|other| other.join("state.redb").is_file()) {
        tracing::info!(
            "this address is new, so the node begins without data; to continue with that of another address, set \
             store.path to its directory in {}",
            parent.display()
        );
    }
}

/// Nothing tells nodes with port 0 apart, so the second one that runs gets the subdirectory `2`, and so on.
fn claim_first_free(first: &Path) -> io::Result<Claim> {
    let mut directory = first.to_owned();
    let mut number = 1;
    loop {
        DirBuilder::new().recursive(true).mode(0o700).create(&directory)?;
        let lock = File::create(directory.join("claim"))?;
        match lock.try_lock() {
            Ok(()) => return Ok(Claim { directory, _lock: lock }),
            Err(TryLockError::WouldBlock) => number += 1,
            Err(TryLockError::Error(error)) => return Err(error),
        }
        directory = first.join(number.to_string());
    }
}
