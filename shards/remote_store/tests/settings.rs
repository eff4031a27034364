//! Settings that are invalid or unknown.

use super::*;

#[test]
fn an_invalid_setting_is_named() {
    let root = tempfile::tempdir().unwrap();
    let [_, keys] = [1, 0].map(|number| encryption(root.path(), "k", number));
    let root = root.path().display();
    let public = format!("encryption.key.pairs.k.public.key.file={root}");
    for (setting, expected) in [
        ("storage.backend.class=com.example.Own", "class: \"com.example.Own\" is not one of"),
        ("storage.root=", "storage.root: must be a directory that all brokers share"),
        (&format!("storage.root={root}/missing"), "/missing is not a directory"),
        ("segment.format=iceberg", "segment.format: "),
        ("chunk.size=0", "chunk.size: must be a number from 1 to 1073741823"),
        ("key.prefix=/a", "key.prefix: "),
        ("custom.metadata.fields.include=SIZE", "include: allows"),
        ("compression.heuristic.enabled=true", "needs compression.enabled"),
        ("encryption.enabled=", "encryption.enabled: must be true or false"),
        ("encryption.key.pair.id=other", "pair.id: must be in"),
        (&format!("{public}/1.public"), "k.private.key.file: does not match"),
        (&format!("{public}/missing"), "k.public.key.file: No such file"),
    ] {
        let error = open(&format!("storage.root={root} {keys} {setting}")).unwrap_err();
        assert!(error.contains(expected), "{setting}: {error}");
    }
}

#[test]
fn a_brokers_configs_select_the_prefix_and_no_other_plugin() {
    let settings = StoreSettings::from_properties([
        ("remote.log.storage.manager.impl.prefix", "own."),
        ("own.chunk.size", "7"),
        ("own.fetch.chunk.cache.size", "1"),
        ("own.storage.aws.secret.acces.key", "hunter2"),
    ]);
    let settings = settings.unwrap();
    assert_eq!(settings.chunk_size, 7);
    let warning = r#"ignoring unknown configs keys=["own.storage.aws.secret.acces.key"]"#;
    assert_eq!(settings.warnings(), [warning]);
    assert!(!format!("{settings:?}").contains("hunter2"));
    for key in ["storage", "metadata"].map(|it| format!("remote.log.{it}.manager.class.name")) {
        let error = StoreSettings::from_properties([(&*key, "a.Plugin")]).unwrap_err();
        assert!(error.starts_with(&format!("{key}=a.Plugin is a Java plugin")), "{error}");
    }
}

// Tests configs (broker): remote.log.storage.manager.impl.prefix
#[test]
fn a_segment_goes_to_the_store_that_the_prefix_selects() {
    let prefix = ("remote.log.storage.manager.impl.prefix", "own.");
    for (configs, expected) in [(None, [true, false]), (Some(prefix), [false, true])] {
        let roots = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let paths = roots.each_ref().map(|root| root.path().to_str().unwrap());
        let stores = ["rsm.config.storage.root", "own.storage.root"].into_iter().zip(paths);
        let settings = StoreSettings::from_properties(stores.chain(configs)).unwrap();
        Store::open(&settings).unwrap().upload(&segment(1), &upload(&log(1))).unwrap();
        assert_eq!(roots.each_ref().map(|root| object(root.path(), LOG).exists()), expected);
    }
}
