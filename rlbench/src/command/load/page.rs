//! The tables of `rlbench load`.

use super::report::{CaseReport, LoadFigures, LoadReport, MeasuredServer, ResidentMemory};
use crate::report::{Page, Report, Table};
use crate::server::per_key;

const BYTES_PER_MIB: f64 = 1024.0 * 1024.0;

impl Report for LoadReport {
    fn page(&self) -> Page {
        let speed = self
            .rows()
            .column("checks/s", |it| it.2.checks_per_s)
            .column("p50 µs", |it| it.2.p50_us)
            .column("p99 µs", |it| it.2.p99_us)
            .column("CPU µs/check", |it| it.2.server_cpu_us)
            .column("a peer's CPU", |it| it.2.peer_cpu_us)
            .column("errors", |it| it.2.errors.to_string());
        let is_open = self.method.checks_per_s.is_some();
        let details = self
            .rows()
            .column("connections", |it| it.0.case.connections)
            .column("window", |it| it.0.case.window)
            .column("p90 µs", |it| it.2.p90_us)
            .column("p99.9 µs", |it| it.2.p999_us)
            .column("max µs", |it| it.2.max_us)
            .column("client CPU µs", |it| it.2.client_cpu_us)
            .column("denied", |it| it.2.denied.to_string())
            .column("late p99 µs", |it| is_open.then_some(it.2.late_p99_us))
            .column("unsent", |it| is_open.then(|| it.2.unsent.to_string()));
        let ratios = self
            .cells
            .iter()
            .flat_map(|it| it.node_to.iter().map(move |(other, ratios)| (&it.case, other, ratios)));
        let ratios = Table::of(ratios)
            .label("ratio", |it| format!("{} / {}", self.subjects[0].name, it.1))
            .label("listener", |it| it.0.listener.as_str())
            .column("batch", |it| it.0.batch)
            .column("checks/s", |it| it.2.checks_per_s)
            .column("p50", |it| it.2.p50)
            .column("p99", |it| it.2.p99)
            .column("CPU/check", |it| it.2.server_cpu);
        let memory = Table::of(self.subjects.iter().filter_map(|it| Some((it, it.memory?))))
            .label("server", |it| format!("{} {}", it.0.name, it.0.version))
            .column("keys", |it| it.1.keys)
            .column("resident MiB before", |it| it.1.rss_before_bytes as f64 / BYTES_PER_MIB)
            .column("after", |it| it.1.rss_after_bytes as f64 / BYTES_PER_MIB)
            .column("bytes/key", |it| it.1.bytes_per_key)
            .column("just after a table grew", |it| it.1.worst_bytes_per_key);
        Page::new(self.describe_method())
            .table(speed)
            .table(ratios)
            .detail(details)
            .table(memory)
            .table(self.resident())
    }

    fn holds(&self) -> bool {
        true
    }
}

impl LoadReport {
    /// One row for each case and server.
    fn rows(&self) -> Table<(&CaseReport, &'static str, &LoadFigures)> {
        let rows = self.cells.iter().flat_map(|case| {
            self.subjects
                .iter()
                .zip(&case.medians)
                .filter_map(move |(it, figures)| Some((case, it.name, figures.as_ref()?)))
        });
        Table::of(rows)
            .label("server", |it| it.1)
            .label("listener", |(it, server, _)| match *server {
                "redis" => it.case.listener.redis_socket(),
                _ => it.case.listener.as_str(),
            })
            .column("batch", |it| it.0.case.batch)
    }

    fn resident(&self) -> Table<(&MeasuredServer, ResidentMemory)> {
        let keys = self.method.keys;
        Table::of(self.subjects.iter().filter_map(|it| Some((it, it.resident?))))
            .label("server", |it| format!("{} {}", it.0.name, it.0.version))
            .column("empty MiB", |it| it.1.empty_bytes as f64 / BYTES_PER_MIB)
            .column("peak MiB", |it| it.1.peak_bytes as f64 / BYTES_PER_MIB)
            .column("settled MiB", |it| it.1.settled_bytes as f64 / BYTES_PER_MIB)
            .column("of that, code", |it| it.1.code_bytes as f64 / BYTES_PER_MIB)
            .column("peak bytes/key", |it| per_key(it.1.empty_bytes, it.1.peak_bytes, keys))
            .column("settled bytes/key", |it| per_key(it.1.empty_bytes, it.1.settled_bytes, keys))
    }

    fn describe_method(&self) -> String {
        let method = &self.method;
        let subjects: Vec<_> =
            self.subjects.iter().map(|it| format!("{} {}", it.name, it.version)).collect();
        let order = match method.zipf {
            Some(exponent) => format!("by Zipf's law with exponent {exponent}"),
            None => "uniformly chosen".into(),
        };
        let limits = if method.three_limits { ", under three limits" } else { "" };
        let pace = match method.checks_per_s {
            Some(rate) => format!("open loop, {rate} checks/s, latency from when each was due"),
            None => "closed loop".into(),
        };
        let pins = match &method.pins {
            Some(pins) => {
                format!("servers on cpu {}, generator on cpu {}", pins.server, pins.client)
            }
            None => "not pinned: round trips depend on where the system puts both sides".into(),
        };
        [
            format!("{} on {}", subjects.join(" and "), self.machine),
            format!("{} keys of {} bytes, {order}{limits}", method.keys, method.key_bytes),
            format!(
                "{pace}; medians of {} interleaved runs of {} s, each after {} s of warm-up",
                method.runs, method.seconds, method.warmup_seconds
            ),
            format!("{pins}; {} generator thread(s)", method.threads),
        ]
        .join("\n")
    }
}
