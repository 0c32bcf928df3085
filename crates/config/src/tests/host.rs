//! The defaults that depend on the host: the storage folder and the memory of the tables.

use super::*;

#[test]
fn storage_is_turned_off_only_by_false() {
    let storage = |line: &str| accepted(&format!("{line}\n{ONE_LIMIT}")).storage;
    assert_eq!(storage(""), StorageConfig::Default);
    assert_eq!(storage("storage = false"), StorageConfig::Off);
    for (line, advice) in [("storage = true", "on by default"), ("storage = 'off'", "a table")] {
        let (_, message) = only_error(&format!("{line}\n{ONE_LIMIT}"));
        assert!(message.contains(advice), "{message}");
    }
}

#[test]
fn the_default_max_is_a_third_of_a_small_host() {
    let max_mib = |table: &str, host_mib: u64| {
        accepted(&format!("{ONE_LIMIT}{table}")).fitting_memory(host_mib << 20).memory.max_bytes
            >> 20
    };
    assert_eq!([0, 384, 3_072, 65_536].map(|mib| max_mib("", mib)), [1, 128, 1_024, 1_024]);
    assert_eq!(max_mib("[memory]\nwhen_full = 'deny'\n", 384), 128);
    assert_eq!(max_mib("[memory]\nmax = '1GiB'\n", 384), 1_024);
}
