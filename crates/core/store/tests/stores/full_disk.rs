//! The store in a folder on a full disk: a small file system in memory, which only this test's process sees.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use tickwire_store::{EmbeddedConfig, StoreConfig, StoreError};

use crate::behaviour::{delete, put, scan};

const FOLDER: &str = "TEST_STORE_SMALL_DISK";

#[test]
#[ignore = "needs root"]
fn full_disk_is_named_and_does_no_damage() {
    let folder = tempfile::tempdir().unwrap();
    // `$0` is the folder, `$@` this program.
    let script = r#"mount -t tmpfs -o size=16m tickwire "$0" && exec "$@""#;
    let is_root = fs::metadata("/proc/self").map(|process| std::os::unix::fs::MetadataExt::uid(&process) == 0).unwrap();
    let may_mount =
        is_root && Command::new("unshare").args(["--mount", "true"]).status().is_ok_and(|end| end.success());
    if !may_mount {
        println!("skipped: only root can mount a small disk");
        return;
    }
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-c", script]).arg(folder.path()).arg(env::current_exe().unwrap());
    let output = command
        .args(["--ignored", "--exact", "full_disk::process", "--nocapture"])
        .env(FOLDER, folder.path())
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert!(String::from_utf8_lossy(&output.stdout).contains("the disk was full"));
}

#[tokio::test]
#[ignore = "started by the test above"]
async fn process() {
    let disk = PathBuf::from(env::var_os(FOLDER).expect("the test above names the folder"));
    let store = tickwire_store::open(StoreConfig::Embedded(EmbeddedConfig::new(disk.join("state")))).await.unwrap();
    store.commit(vec![put("kept", 1, "value")]).await.unwrap();

    let ballast = disk.join("ballast");
    fill(&ballast);
    // The journal cannot compress it.
    let mut noise = vec![0; 500_000];
    fastrand::fill(&mut noise);
    let mut stored = 0_u64;
    let error = loop {
        match store.commit(vec![put(format!("large/{stored}"), 1, noise.clone())]).await {
            Ok(_) => stored += 1,
            Err(error) => break error,
        }
    };
    assert!(matches!(error, StoreError::Full { .. }), "{error:?}");
    assert!(error.to_string().contains("no space left for"), "{error}");
    // The store can be read, and it reports the same cause again.
    assert_eq!(scan(&*store, b"kept").await[0].value, "value");
    let again = store.commit(vec![put("large", 1, vec![1; 5_000_000])]).await.unwrap_err();
    assert!(matches!(again, StoreError::Full { .. }), "{again:?}");
    assert_eq!(scan(&*store, b"large/").await.len() as u64, stored);

    // A full disk does not prevent a restart. A new store needs space.
    drop(store);
    let open = |name| tickwire_store::open(StoreConfig::Embedded(EmbeddedConfig::new(disk.join(name))));
    let store = open("state").await.unwrap();
    assert_eq!(scan(&*store, b"large/").await.len() as u64, stored);
    let new = open("new").await.unwrap_err();
    assert!(matches!(new, StoreError::Full { .. }), "{new:?}");

    fs::remove_file(ballast).unwrap();
    assert_eq!(open("new").await.unwrap().status().await.unwrap().warnings, []);
    store.commit(vec![put("kept", 2, "newer"), put("large", 1, vec![1; 500_000]), delete("large/0")]).await.unwrap();
    assert_eq!(scan(&*store, b"kept").await[0].value, "newer");
    assert_eq!(store.status().await.unwrap().warnings, []);

    // Without room for a copy of a damaged file, the store begins empty and keeps that file.
    store.commit((0..6).map(|key| put(format!("more/{key}"), 1, noise.clone())).collect()).await.unwrap();
    drop(store);
    let file = fs::File::options().write(true).open(disk.join("state/state.redb")).unwrap();
    file.set_len(file.metadata().unwrap().len() - 1).unwrap();
    fs::write(disk.join("spare"), vec![0; 1 << 20]).unwrap();
    fill(&disk.join("ballast"));

    // While not even an empty store fits, nothing is gained by giving up the old entries.
    assert!(matches!(open("state").await, Err(StoreError::Full { .. })));
    assert!(disk.join("state/state.redb").exists());
    fs::remove_file(disk.join("spare")).unwrap();

    let store = open("state").await.unwrap();
    store.commit(vec![put("new", 1, "value")]).await.unwrap();
    let status = store.status().await.unwrap();
    assert_eq!((status.entries, status.warnings.len()), (1, 1));
    println!("the disk was full");
}

/// Writes a file that takes all remaining space.
fn fill(path: &Path) {
    let error = fs::write(path, vec![0; 32 << 20]).unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::StorageFull);
}
