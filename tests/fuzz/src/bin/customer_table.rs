//! The reader of customers rejects an input with a message, or returns a table whose every key the
//! limiter finds.
#![no_main]

use std::path::Path;

use config::HostContext;
use limiter::{Limiter, Request, StoreConfig};
use rlnode_fuzz::fuzz_target;

const FILE: &str = "[[limit]]\nname = 'api'\nrate = '10/h'\ncustomers = 'c.csv'\n\
                    plan = [{ name = 'pro', rate = '100/h' }, { name = 'off', deny = true }]";

fuzz_target!(|bytes: &[u8]| {
    let _ = config::parse_keys(bytes, Path::new("keys"), None);
    let node = HostContext {
        name: "edge-1".into(),
        environment: client::internals::Environment::default(),
    };
    let config = config::parse(FILE.as_bytes(), Path::new("c.toml"), &node).expect("it is valid");
    let (_, source) = config.customer_sources().next().expect("it has a table");
    let table = match config::parse_customers(bytes, source, &config.plan.limits()[0]) {
        Ok(table) => table,
        Err(errors) => return assert!(!errors.errors().is_empty()),
    };
    let plan = config.plan.with_customers("api", table).expect("the table suits its limit");
    let limiter = Limiter::new(plan, StoreConfig::new(0, [0; 16]));
    let plan = limiter.plan();
    let rule = &plan.rules()[0];
    for key in rule.customers().expect("it has the table").keys_after(b"") {
        let applied = limiter.applied_rules(&Request::check(b"", key)).expect("a valid key");
        assert!(applied[0].bucket.and_then(|hash| rule.customer_plan(hash)).is_some());
    }
});
