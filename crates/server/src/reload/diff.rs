//! Finds the settings that differ between two configurations, and says which need a restart.

use std::fmt;
use std::hash::{DefaultHasher, Hasher};

use crate::config::Config;

/// Pairs of a setting's name in the file and a hash of its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SettingHashes(Vec<(&'static str, u64)>);

impl SettingHashes {
    /// Hashes the settings that take effect only at a restart.
    pub(super) fn restart_only(config: &Config) -> Self {
        let mut values = Self(Vec::new());
        let Config { listen, memory, .. } = config;
        values.add("listen.udp", &listen.udp);
        values.add("listen.http", &listen.http);
        values.add("listen.unix", &listen.unix.as_ref().map(|it| (&it.path, &it.private_folder)));
        values.add("listen.unix_mode", &listen.unix.as_ref().map(|it| it.mode));
        values.add("listen.unix_group", &listen.unix.as_ref().map(|it| &it.group));
        values.add("listen.redis", &listen.redis);
        values.add("listen.envoy", &listen.envoy);
        values.add("memory.max", &memory.max_bytes);
        values.add("memory.max_entries", &memory.max_entries);
        values.add("memory.when_full", &memory.when_full);
        values.add("audit", &config.audit.is_some());
        if let Some(audit) = &config.audit {
            values.add("audit.dir", &audit.dir);
            values.add("audit.sample", &audit.sample);
            values.add("audit.max_bytes", &audit.max_bytes);
        }
        values.add("storage.dir", &config.storage);
        values.add("cluster", &config.cluster.is_some());
        if let Some(cluster) = &config.cluster {
            for (name, value) in cluster.restart_settings() {
                values.add(name, &value);
            }
        }
        values
    }

    /// Hashes the settings, other than limits, that a reload applies.
    pub(super) fn reloadable(config: &Config) -> Self {
        let mut values = Self(Vec::new());
        values.add("unmatched", &config.plan.unmatched());
        values.add("show_keys", &config.show_keys);
        values.add("headers", &config.headers);
        values.add("paths", &config.paths);
        values.add("allow", &config.lists.allow);
        values.add("ban", &config.lists.ban);
        values.add("envoy", &config.envoy);
        values.add("memory.reservations", &config.memory.reservations);
        values.add("admin.token_file", &config.admin);
        if let Some(cluster) = &config.cluster {
            for (name, value) in cluster.reloadable_settings() {
                values.add(name, &value);
            }
        }
        values
    }

    /// Names the settings that both sides have, with different values. A table that was added or
    /// removed therefore shows once, by its own name.
    pub(super) fn differing(&self, other: &Self) -> Vec<&'static str> {
        let theirs = |name| other.0.iter().find(|(it, _)| *it == name).map(|(_, value)| *value);
        let differs =
            |(name, value): &&(_, u64)| theirs(*name).is_some_and(|theirs| theirs != *value);
        self.0.iter().filter(differs).map(|(name, _)| *name).collect()
    }

    fn add(&mut self, name: &'static str, value: &impl fmt::Debug) {
        // The hash never leaves this process, so neither it nor the `Debug` format has to be
        // stable.
        let mut hasher = DefaultHasher::new();
        hasher.write(format!("{value:?}").as_bytes());
        self.0.push((name, hasher.finish()));
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use client::Environment;

    use super::*;
    use crate::config::{HostContext, parse};

    const LIMIT: &str = "[[limit]]\nname = \"a\"\nrate = \"10/s\"\n";
    const CLUSTER: &str = "[cluster]\nname = \"edge\"\nlisten = \"127.0.0.1:7401\"\n\
                           peers = [\"edge-1:7401\"]\n\
                           tls = { ca = \"ca.pem\", cert = \"n.pem\", key = \"n.key\" }\n";

    fn read(text: &str) -> Config {
        let node = HostContext { name: "edge-1".to_owned(), environment: Environment::default() };
        let read = parse(format!("{text}{LIMIT}").as_bytes(), Path::new("f.toml"), &node);
        read.unwrap_or_else(|errors| panic!("{errors}"))
    }

    /// Returns the changed settings that need a restart, and those that do not.
    fn differing(before: &str, after: &str) -> (Vec<&'static str>, Vec<&'static str>) {
        let (before, after) = (read(before), read(after));
        let needs_restart =
            SettingHashes::restart_only(&before).differing(&SettingHashes::restart_only(&after));
        (
            needs_restart,
            SettingHashes::reloadable(&before).differing(&SettingHashes::reloadable(&after)),
        )
    }

    #[test]
    fn each_setting_that_differs_is_named_once() {
        assert_eq!(differing("", ""), (vec![], vec![]));
        let line = |line: &str| format!("{CLUSTER}{line}\n");
        for (before, after, needs_restart) in [
            (String::new(), "[listen]\nudp = \"127.0.0.1:7\"\n".to_owned(), "listen.udp"),
            (String::new(), "[listen]\nhttp = false\n".to_owned(), "listen.http"),
            (String::new(), "[listen]\nunix = \"other.sock\"\n".to_owned(), "listen.unix"),
            (String::new(), "[listen]\nunix_mode = 0o660\n".to_owned(), "listen.unix_mode"),
            (String::new(), "[listen]\nredis = true\n".to_owned(), "listen.redis"),
            (String::new(), "[listen]\nenvoy = true\n".to_owned(), "listen.envoy"),
            (String::new(), "[memory]\nmax = \"64MiB\"\n".to_owned(), "memory.max"),
            (String::new(), "[memory]\nmax_entries = 7\n".to_owned(), "memory.max_entries"),
            (String::new(), "[memory]\nwhen_full = \"deny\"\n".to_owned(), "memory.when_full"),
            (String::new(), "[audit]\ndir = \"a\"\n".to_owned(), "audit"),
            ("[audit]\ndir = \"a\"\n".to_owned(), "[audit]\ndir = \"b\"\n".to_owned(), "audit.dir"),
            (String::new(), "[storage]\ndir = \"d\"\n".to_owned(), "storage.dir"),
            (String::new(), line(""), "cluster"),
            (line(""), line("sync_interval = \"100ms\""), "cluster.sync_interval"),
            (line(""), line("expect = 3"), "cluster.expect"),
            (line(""), line("ready = \"early\""), "cluster.ready"),
            (line(""), line("region = \"eu\""), "cluster.region"),
            (line(""), line("forget_after = \"7s\""), "cluster.forget_after"),
            (line(""), line("").replace("\"edge\"", "\"other\""), "cluster.name"),
        ] {
            assert_eq!(
                differing(&before, &after),
                (vec![needs_restart], vec![]),
                "{before}{after}"
            );
        }
    }

    #[test]
    fn reloadable_settings_need_no_restart() {
        for (before, after, changed) in [
            ("", "unmatched = \"deny\"\n", "unmatched"),
            ("", "show_keys = true\n", "show_keys"),
            ("", "headers = \"none\"\n", "headers"),
            ("", "paths = \"as-sent\"\n", "paths"),
            ("", "[allow]\nkeys = \"a\"\n", "allow"),
            ("[ban]\nips = \"::1\"\n", "[ban]\nips = \"::2\"\n", "ban"),
            ("", "[[envoy]]\ndescriptor = \"a\"\nkey = \"{a}\"\n", "envoy"),
            ("", "[memory]\nreservations = 7\n", "memory.reservations"),
            ("", "[admin]\ntoken_file = \"t\"\n", "admin.token_file"),
            (CLUSTER, &CLUSTER.replace("n.pem", "m.pem"), "cluster.tls.cert"),
            (CLUSTER, &format!("{CLUSTER}secret = \"s\"\n"), "cluster.secret"),
            (CLUSTER, &CLUSTER.replace("edge-1:7401", "edge-2:7401"), "cluster.peers"),
            (CLUSTER, &format!("{CLUSTER}share = \"1 of 2\"\n"), "cluster.share"),
        ] {
            assert_eq!(differing(before, after), (vec![], vec![changed]), "{before}{after}");
        }
    }
}
