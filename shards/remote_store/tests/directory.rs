//! The layout, encryption and the sources of a copy, on a directory.

use std::cell::Cell;

use io_api::{FileRef, FileSlice, RemoteOperation};
use remote_format::CustomMetadata;
use tempfile::{TempDir, tempdir};

use super::*;

fn store(root: &TempDir, settings: &str) -> Store {
    open(&format!("storage.root={} chunk.size=65536 {settings}", root.path().display())).unwrap()
}

fn files(root: &TempDir) -> Vec<PathBuf> {
    let entries = fs::read_dir(object(root.path(), LOG).parent().unwrap());
    entries.into_iter().flatten().map(|it| it.unwrap().path()).collect()
}

#[test]
fn segments_round_trip_in_every_encoding_and_leave_nothing() {
    let (root, keys) = (tempdir().unwrap(), tempdir().unwrap());
    for encryption in [String::new(), encryption(keys.path(), "k", 0)] {
        for other in ["key.prefix=a/b-", "compression.enabled=true"] {
            for size in [0, 61, MIB, 2 * MIB + 1] {
                check_life_cycle(&store(&root, &format!("{encryption} {other}")), size);
                assert_eq!(fs::read_dir(&root).unwrap().count(), 0);
            }
        }
    }
}

#[test]
fn the_heuristic_leaves_compressed_batches_alone() {
    let root = tempdir().unwrap();
    let store = store(&root, "compression.enabled=true compression.heuristic.enabled=true");
    for (attributes, is_unchanged) in [(0x10, false), (0x13, true)] {
        let mut log = vec![0; 1000];
        log[22] = attributes;
        store.upload(&segment(1), &upload(&log.clone().into())).unwrap();
        assert_eq!(fs::read(object(root.path(), LOG)).unwrap() == log, is_unchanged);
    }
}

#[test]
fn damaged_objects_are_errors() {
    let root = tempdir().unwrap();
    write_damaged(root.path());
    check_damaged(&store(&root, ""));
    let encrypted = encryption(root.path(), "k", 0);
    for (settings, text) in [("compression.enabled=true", "damaged"), (&encrypted, "authentic")] {
        let store = store(&root, settings);
        store.upload(&segment(1), &upload(&log(1000))).unwrap();
        let mut stored = fs::read(object(root.path(), LOG)).unwrap();
        stored[0] ^= 1;
        fs::write(object(root.path(), LOG), stored).unwrap();
        fails(store.read(&segment(1), 0, 1), Corrupt, text);
    }
}

#[test]
fn an_encrypted_segment_needs_its_key_pair() {
    let root = tempdir().unwrap();
    let keys = |id, number| encryption(root.path(), id, number);
    store(&root, &keys("old", 0)).upload(&segment(1), &upload(&log(99))).unwrap();
    fails(store(&root, &keys("new", 0)).inspect(), Denied, "\"old\", which is not configured");
    fails(store(&root, &keys("old", 1)).inspect(), Denied, "does not fit");
    let rotated = format!("{} encryption.key.pairs=old,new", keys("new", 1));
    for change in [&rotated, "encryption.enabled=false"] {
        let store = store(&root, &format!("{} {change}", keys("old", 0)));
        assert_eq!(store.read(&segment(1), 0, 99), Ok(log(99)));
    }
}

#[test]
fn custom_metadata_locates_reads_within_the_store_and_no_deletion() {
    let root = tempdir().unwrap();
    let old = store(&root, "custom.metadata.fields.include=REMOTE_SIZE,OBJECT_PREFIX,OBJECT_KEY");
    let mut segment = segment(1);
    segment.custom_metadata = old.upload(&segment, &upload(&log(99))).unwrap();
    let mut custom = CustomMetadata::decode(segment.custom_metadata.as_ref().unwrap()).unwrap();
    let size = files(&root).iter().map(|it| it.metadata().unwrap().len() as i64).sum();
    assert_eq!(custom.remote_size, Some(size));
    let new = store(&root, "key.prefix=hidden/ key.prefix.mask=true");
    new.delete(&segment).unwrap();
    assert_eq!(new.read(&segment, 0, 99), Ok(log(99)));
    for prefix in [format!("{}/", root.path().display()), "hidden/../".to_owned()] {
        custom.prefix = Some(prefix);
        segment.custom_metadata = custom.encode();
        assert!(!fails(new.read(&segment, 0, 1), Corrupt, "invalid key").contains("hidden"));
    }
}

#[test]
fn a_source_that_changes_during_the_copy_gives_the_right_object_or_none() {
    fn truncate(file: &FileRef) {
        fs::File::options().write(true).open(file.path()).unwrap().set_len(9).unwrap();
    }
    fn replace(file: &FileRef, extension: &str) {
        let (old, new) = (file.path(), file.path().with_extension(extension));
        fs::rename(&old, &new).unwrap();
        file.set_path(new);
        fs::write(old, vec![0; 3 * MIB]).unwrap();
    }
    let changes = [
        (truncate as fn(&_), false),
        (FileRef::revoke, false),
        (|it| replace(it, "deleted"), false),
        (|it| replace(it, "moved"), true),
    ];
    // Step 0 precedes the copy, and step 3 follows its first block.
    for ((change, succeeds), at) in changes.into_iter().flat_map(|it| [(it, 0), (it, 3)]) {
        let (root, log, step) = (tempdir().unwrap(), log(3 * MIB), Cell::new(0));
        let file = FileRef::new(root.path().join("0.log"));
        fs::write(file.path(), &log).unwrap();
        let slice = FileSlice { file: file.clone(), position: 0, length: log.len() as u32 };
        let copy = Box::new(SegmentUpload { log: Part::File(slice), ..upload(&log) });
        let proceed = |_| {
            (step.replace(step.get() + 1) == at).then(|| change(&file));
            Ok(())
        };
        proceed(0).unwrap();
        let result = store(&root, "").perform(&segment(1), &RemoteOperation::Copy(copy), &proceed);
        if succeeds {
            assert!(result.is_ok() && fs::read(object(root.path(), LOG)).unwrap() == log);
        } else {
            fails(result, NotFound, "it was truncated or deleted");
            assert!(files(&root).is_empty());
        }
    }
}

#[test]
fn a_deletion_removes_partial_files_but_fails_without_the_root() {
    let root = tempdir().unwrap();
    let (store, partial) = (store(&root, ""), object(root.path(), ".log.partial"));
    fs::create_dir_all(partial.parent().unwrap()).unwrap();
    fs::write(partial, "left by a crash").unwrap();
    store.delete(&segment(1)).unwrap();
    fs::remove_dir(&root).unwrap();
    fails(store.delete(&segment(1)), Unavailable, "is not a directory");
    fails(store.upload(&segment(1), &upload(&log(9))), Unavailable, "is not a directory");
    fails(store.read(&segment(1), 0, 1), Unavailable, "is not a directory");
}

#[test]
fn a_copy_ends_at_the_first_bytes_that_its_check_refuses() {
    #[derive(Debug)]
    struct Prefix(base::Locked<Vec<u8>>);
    impl io_api::UploadCheck for Prefix {
        fn accepts(&self, bytes: &[u8]) -> bool {
            self.0.with(|rest| rest.drain(..bytes.len().min(rest.len())).as_slice() == bytes)
        }
    }
    for (accepted, error) in [(MIB, None), (MIB - 1, Some(io_api::RemoteErrorKind::Corrupt))] {
        let (root, log) = (tempdir().unwrap(), log(MIB));
        let check = std::sync::Arc::new(Prefix(base::Locked::new(log[..accepted].to_vec())));
        let copy = Box::new(SegmentUpload { check: Some(check), ..upload(&log) });
        let result =
            store(&root, "").perform(&segment(1), &RemoteOperation::Copy(copy), &|_| Ok(()));
        assert_eq!(
            (result.err().map(|it| it.kind), files(&root).is_empty()),
            (error, error.is_some())
        );
    }
}
