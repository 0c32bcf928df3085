//! Renders comparisons for a grid of limits and traffic patterns as one self-contained HTML page.
//!
//! Without JavaScript, the page shows only the first comparison.

use std::fmt::Write;

use compact::SortedMap;
use config::show_rate;
use limiter::Rate;

use super::picture::picture;
use super::report::ComparisonReport;
use super::text::{cluster_rows, cluster_title, figure_rows, period};
use crate::number::grouped;
use crate::svg::escape;

/// The limits of the grid: short, usual and long periods.
pub const GRID: [Rate; 3] = [
    Rate { count: 10, period_ns: 1_000_000_000 },
    Rate { count: 100, period_ns: 60_000_000_000 },
    Rate { count: 1_000, period_ns: 3_600_000_000_000 },
];

const STYLE: &str = include_str!("page.css");
const SCRIPT: &str = include_str!("page.js");
const LEGEND: &str = "<dl>\n\
    <dt>passed</dt><dd>The units that were admitted.</dd>\n\
    <dt>denied</dt><dd>The calls that were denied.</dd>\n\
    <dt>worst</dt><dd>The most units that one key got within that time.</dd>\n\
    <dt>denied for</dt><dd>A key's longest run of denials.</dd>\n\
    <dt>longest wait</dt><dd>The longest wait that a denial has asked for.</dd>\n\
    <dt>delay</dt><dd>How long an admitted call had to wait in the queue.</dd>\n\
    <dt>bytes/key</dt><dd>The peak memory of the tables, divided by their keys.</dd>\n\
    </dl>\n";

/// Renders `reports` as a page that initially shows the first one.
pub fn page(reports: &[ComparisonReport]) -> String {
    // Writing to a string does not fail.
    let mut html = format!(
        "<!doctype html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n<meta \
         name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n<meta \
         http-equiv=\"Content-Security-Policy\" content=\"default-src 'none'; style-src \
         'unsafe-inline'; script-src 'unsafe-inline'\">\n<title>rlnode compare</title>\n<style>\n\
         {STYLE}</style>\n</head>\n<body>\n<h1>The same traffic through every algorithm</h1>\n\
         <form hidden>\n<label>limit <select id=\"limit\"></select></label>\n<label>traffic \
         <select id=\"traffic\"></select></label>\n</form>\n"
    );
    reports.iter().for_each(|report| write_section(&mut html, report));
    let _ = write!(html, "{LEGEND}<script>\n{SCRIPT}</script>\n</body>\n</html>\n");
    html
}

fn write_section(html: &mut String, report: &ComparisonReport) {
    let rate = Rate { count: report.limit, period_ns: report.period_ns };
    let limit = match report.burst == report.limit {
        true => show_rate(rate),
        false => format!("{}, burst {}", show_rate(rate), grouped(report.burst)),
    };
    let _ = writeln!(
        html,
        "<section data-limit=\"{}\" data-traffic=\"{}\">",
        escape(&limit),
        escape(&report.traffic)
    );
    let period = period(report.period_ns);
    let _ = writeln!(html, "<h2>{}</h2>", escape(&conclusion(report, &period)));
    let _ = writeln!(html, "<div class=\"wide\" tabindex=\"0\">\n{}</div>", picture(report));
    let mut rows = figure_rows(report);
    // The picture takes the place of the sparklines.
    let columns = rows[0].len() - 1;
    rows.iter_mut().for_each(|row| row.truncate(columns));
    write_table(html, &rows);
    if let Some(nodes) = report.nodes {
        let _ = writeln!(html, "<h3>The same {}</h3>", cluster_title(nodes));
        write_table(html, &cluster_rows(&period, &report.algorithms));
    }
    html.push_str("</section>\n");
}

/// Names the algorithms that let one key have the least and the most within a period.
fn conclusion(report: &ComparisonReport, period: &str) -> String {
    let mut by_units = SortedMap::<_, Vec<_>>::new();
    for algorithm in &report.algorithms {
        if let Some(figures) = &algorithm.alone {
            by_units.entry(figures.worst_period).or_default().push(algorithm.algorithm);
        }
    }
    let ends = [by_units.pop_first(), by_units.pop_last()].into_iter().flatten();
    let ends = ends.map(|(units, names)| format!("{} with {}", grouped(units), names.join(", ")));
    match Vec::from_iter(ends).join(", and ") {
        ends if ends.is_empty() => "No algorithm supports this limit.".to_owned(),
        ends => format!("Within {period}, a key gets up to {ends}."),
    }
}

/// The first of `rows` is the head. The last cell of a shorter row is a note.
fn write_table(html: &mut String, rows: &[Vec<String>]) {
    html.push_str("<div class=\"wide\" tabindex=\"0\">\n<table>\n");
    for (number, row) in rows.iter().enumerate() {
        html.push_str("<tr>");
        for (column, cell) in row.iter().map(|it| escape(it)).enumerate() {
            let _ = match (number, column) {
                (0, _) | (_, 0) => write!(html, "<th>{cell}</th>"),
                _ if row.len() == rows[0].len() => write!(html, "<td>{cell}</td>"),
                _ => {
                    write!(html, "<td colspan=\"{}\" class=\"why\">{cell}</td>", rows[0].len() - 1)
                }
            };
        }
        html.push_str("</tr>\n");
    }
    html.push_str("</table>\n</div>\n");
}

#[cfg(test)]
mod tests {
    use sim::compare::{
        ComparedParameters, ComparisonSetup, SimAlgorithm, TrafficPattern, compare,
    };

    use super::*;

    fn report(rate: Rate, traffic: TrafficPattern) -> ComparisonReport {
        let parameters = ComparedParameters { rate, burst: rate.count };
        let algorithms = SimAlgorithm::ALL.to_vec();
        let setup = ComparisonSetup { parameters, traffic, seed: 1, algorithms };
        let found = compare(&setup).expect("traffic");
        ComparisonReport::new(traffic.name().to_owned(), &parameters, &found)
    }

    #[test]
    fn the_full_page_is_small_and_self_contained() {
        let reports =
            GRID.iter().flat_map(|rate| TrafficPattern::ALL.map(|traffic| report(*rate, traffic)));
        let reports: Vec<_> = reports.collect();
        let html = page(&reports);
        assert_eq!(html.matches("<section ").count(), GRID.len() * TrafficPattern::ALL.len());
        assert_eq!(html.matches("<svg ").count(), reports.len());
        // The XML namespace looks like a URL, but browsers do not fetch it.
        let html = html.replace("xmlns=\"http://www.w3.org/2000/svg\"", "");
        for word in ["http:", "https:", "src=", "href=", "url(", "@import", "fetch", "import("] {
            assert!(!html.contains(word), "{word}");
        }
        assert!(html.len() < 500_000, "{} bytes", html.len());
    }

    #[test]
    fn without_its_script_the_first_section_is_shown_alone() {
        let html = page(&[
            report(GRID[1], TrafficPattern::WindowEdge),
            report(GRID[1], TrafficPattern::Burst),
        ]);
        assert!(html.contains("section { display: none; }"));
        assert!(html.contains("section:first-of-type"));
        assert!(html.contains("<form hidden>"), "the form needs the script");
        let first = html.find("data-traffic=").expect("a section");
        assert!(
            html[first..].starts_with("data-traffic=\"window-edge\""),
            "{}",
            &html[first..first + 40]
        );
    }

    #[test]
    fn escapes_the_name_of_a_trace() {
        let mut report = report(GRID[0], TrafficPattern::Burst);
        report.traffic = "\"><script>alert(1)</script>".to_owned();
        assert_eq!(page(&[report]).matches("<script>").count(), 1);
    }
}
