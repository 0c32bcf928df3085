//! The Envoy importer rejects an input with a message, or produces a valid configuration.
#![no_main]

use std::path::Path;

use lab::import::{self, ImportSource};
use rlnode_fuzz::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    match import::envoy(&[ImportSource { name: "c.yaml", text }]) {
        Err(error) => assert!(!error.is_empty()),
        Ok(imported) if imported.limits == 0 => {}
        Ok(imported) => {
            let environment = client::internals::Environment::default();
            let node = config::HostContext { name: "fuzz".into(), environment };
            let config = config::parse(imported.file.as_bytes(), Path::new("c.toml"), &node)
                .unwrap_or_else(|errors| panic!("{errors}\n{}", imported.file));
            assert_eq!(config.plan.limits().len(), imported.limits);
        }
    }
});
