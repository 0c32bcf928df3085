//! The text report of `rlbench load`.

use std::fmt;

use super::{CaseReport, LoadFigures, LoadReport, Ratios, ReportTable, decimals};

const BYTES_PER_MIB: f64 = 1024.0 * 1024.0;

impl fmt::Display for LoadReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_method(f)?;
        write!(f, "\n{}", self.table())?;
        if self.subjects.iter().any(|subject| subject.memory.is_some()) {
            write!(f, "\n{}", self.memory())?;
        }
        Ok(())
    }
}

impl LoadReport {
    fn write_method(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (method, machine) = (&self.method, &self.machine);
        let subjects: Vec<String> =
            self.subjects.iter().map(|s| format!("{} {}", s.name, s.version)).collect();
        writeln!(f, "{} on {machine}", subjects.join(" and "))?;
        let order = match method.zipf {
            Some(exponent) => format!("by Zipf's law with exponent {exponent}"),
            None => "uniformly chosen".into(),
        };
        writeln!(f, "{} keys of {} bytes, {order}", method.keys, method.key_bytes)?;
        let pace = match method.checks_per_s {
            Some(rate) => format!("open loop, {rate} checks/s, latency from when each was due"),
            None => "closed loop".into(),
        };
        writeln!(
            f,
            "{pace}; medians of {} interleaved runs of {} s, each after {} s of warm-up",
            method.runs, method.seconds, method.warmup_seconds
        )?;
        match &method.pins {
            Some(pins) => writeln!(
                f,
                "servers on cpu {}, generator on cpu {} with {} thread(s)",
                pins.server, pins.client, method.threads
            ),
            None => writeln!(
                f,
                "not pinned: round trips depend on where the system puts both sides; \
                 generator with {} thread(s)",
                method.threads
            ),
        }
    }

    fn table(&self) -> ReportTable {
        let is_open = self.method.checks_per_s.is_some();
        let mut headings = vec![
            "server",
            "listener",
            "batch",
            "conns",
            "window",
            "checks/s",
            "p50 us",
            "p90 us",
            "p99 us",
            "p99.9 us",
            "max us",
            "server cpu us",
            "client cpu us",
            "denied",
            "errors",
        ];
        if is_open {
            headings.extend(["late p99 us", "unsent"]);
        }
        let mut table = ReportTable::new(2, &headings);
        for report in &self.cells {
            for (index, (subject, figures)) in self.subjects.iter().zip(&report.medians).enumerate()
            {
                let listener = report.case.listener;
                let listener = if index == 0 { listener.as_str() } else { listener.redis_socket() };
                let mut row = vec![subject.name.to_owned(), listener.to_owned()];
                row.extend(shape_cells(report));
                row.extend(figure_cells(figures, is_open));
                table.row(row);
            }
            if let Some(ratios) = report.node_to_redis {
                table.row(ratio_cells(&ratios));
            }
        }
        table
    }

    fn memory(&self) -> ReportTable {
        let headings =
            ["server", "keys", "RSS before MiB", "RSS after MiB", "bytes/key", "at worst"];
        let mut table = ReportTable::new(1, &headings);
        for subject in &self.subjects {
            if let Some(memory) = subject.memory {
                let mib = |bytes: u64| format!("{:.1}", bytes as f64 / BYTES_PER_MIB);
                table.row(vec![
                    subject.name.to_owned(),
                    memory.keys.to_string(),
                    mib(memory.rss_before_bytes),
                    mib(memory.rss_after_bytes),
                    decimals(memory.bytes_per_key),
                    decimals(memory.worst_bytes_per_key),
                ]);
            }
        }
        if let [Some(node), Some(redis)] =
            self.subjects.iter().map(|subject| subject.memory).collect::<Vec<_>>()[..]
        {
            let mut row = vec!["node / redis".to_owned()];
            row.extend(std::iter::repeat_n(String::new(), 3));
            row.push(decimals(node.bytes_per_key / redis.bytes_per_key));
            table.row(row);
        }
        table
    }
}

fn shape_cells(report: &CaseReport) -> [String; 3] {
    let case = &report.case;
    [case.batch.to_string(), case.connections.to_string(), case.window.to_string()]
}

fn figure_cells(figures: &LoadFigures, is_open: bool) -> Vec<String> {
    let whole = |number: f64| format!("{number:.0}");
    let mut cells = vec![whole(figures.checks_per_s)];
    let times = [figures.p50_us, figures.p90_us, figures.p99_us, figures.p999_us, figures.max_us];
    cells.extend(times.map(decimals));
    cells.push(figures.server_cpu_us.map_or_else(|| "unknown".into(), decimals));
    cells.push(decimals(figures.client_cpu_us));
    cells.extend([figures.denied, figures.errors].map(whole));
    if is_open {
        cells.push(decimals(figures.late_p99_us));
        cells.push(whole(figures.unsent));
    }
    cells
}

/// A row that aligns each ratio with the figures that it compares.
fn ratio_cells(ratios: &Ratios) -> Vec<String> {
    let times = |ratio: f64| format!("x {}", decimals(ratio));
    let none = String::new;
    vec![
        "node / redis".into(),
        none(),
        none(),
        none(),
        none(),
        times(ratios.checks_per_s),
        times(ratios.p50),
        none(),
        times(ratios.p99),
        none(),
        none(),
        ratios.server_cpu.map_or_else(none, times),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratios_align_with_their_figures() {
        let ratios = Ratios { checks_per_s: 3.0, p50: 0.5, p99: 0.6, server_cpu: Some(0.25) };
        let row = ratio_cells(&ratios);
        let shape_and_names = 5;
        let of_figures = figure_cells(&LoadFigures::default(), false);
        assert_eq!(row[shape_and_names], "x 3.00");
        assert_eq!(row[shape_and_names + 1], "x 0.500");
        assert_eq!(row[shape_and_names + 3], "x 0.600");
        assert_eq!(row[shape_and_names + 6], "x 0.250");
        assert!(row.len() <= shape_and_names + of_figures.len());
        assert_eq!(of_figures[6], "unknown");
    }
}
