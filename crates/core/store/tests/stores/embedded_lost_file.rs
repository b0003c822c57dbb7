//! The file of an embedded store disappears.

use std::fs;

use tickwire_store::{StoreError, Warning};

use crate::{
    behaviour::{put, scan},
    embedded::{open, stored_file},
};

#[tokio::test]
async fn deleted_directory_or_file_is_written_again() {
    for is_directory in [true, false] {
        let (folder, file) = stored_file().await;
        let store = open(folder.path()).await.unwrap();
        if is_directory { fs::remove_dir_all(&folder) } else { fs::remove_file(file) }.unwrap();
        store.commit(vec![put("b", 1, "unnoticed")]).await.unwrap();

        let status = store.status().await.unwrap();
        assert_eq!((status.resets, status.warnings), (1, vec![]));
        assert!(matches!(open(folder.path()).await, Err(StoreError::InUse(_))));
        store.commit(vec![put("c", 1, "restored")]).await.unwrap();

        drop(store);
        assert_eq!(scan(&*open(folder.path()).await.unwrap(), b"").await.len(), 3);
    }
}

#[tokio::test]
async fn moved_or_replaced_file_is_an_error_until_it_is_back() {
    let (folder, file) = stored_file().await;
    let store = open(folder.path()).await.unwrap();
    let moved = folder.path().join("moved");
    fs::rename(&file, &moved).unwrap();
    store.status().await.unwrap_err();

    fs::write(&file, "backup").unwrap();
    assert!(store.status().await.unwrap_err().to_string().contains("moved or replaced"));
    store.commit(vec![put("b", 1, "")]).await.unwrap_err();
    assert_eq!(fs::read(&file).unwrap(), b"backup");

    fs::rename(&moved, &file).unwrap();
    assert_eq!(store.status().await.unwrap().entries, 1);
}

#[tokio::test]
async fn crash_at_any_step_of_a_salvage_keeps_the_entries_and_the_warning() {
    let steps = [("redb.new", "redb"), ("redb.next", "redb"), ("redb.next", "redb.damaged-1")];
    for (copy, damaged) in steps {
        let (folder, file) = stored_file().await;
        let content = fs::read(&file).unwrap();
        fs::rename(&file, file.with_extension(copy)).unwrap();
        fs::write(file.with_extension(damaged), &content[..content.len() - 1]).unwrap();

        let store = open(folder.path()).await.unwrap();
        assert_eq!(scan(&*store, b"").await.len(), 1);
        assert!(matches!(store.status().await.unwrap().warnings[..], [Warning::DamagedFile(_)]));
        assert_eq!(fs::read_dir(&folder).unwrap().count(), 3);
    }
}
