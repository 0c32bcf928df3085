//! Renders comparisons for a grid of limits and traffic patterns as one self-contained HTML page.
//!
//! Without JavaScript, the page shows only the first comparison.

use std::fmt::Write;

use config::display::duration_ms;
use config::show_rate;
use limiter::Rate;

use super::picture::picture;
use super::report::ComparisonReport;
use super::text::period;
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
    let _ = write!(html, "<script>\n{SCRIPT}</script>\n</body>\n</html>\n");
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
    html.push_str(&picture(report));
    let _ = writeln!(
        html,
        "<table>\n<tr><th></th><th>passed</th><th>denied</th><th>worst 1&nbsp;s</th><th>worst \
         2&nbsp;s</th><th>worst {}</th><th>denied for</th><th>longest wait</th><th>delay</th>\
         <th>bytes/key</th></tr>",
        escape(&period(report.period_ns))
    );
    for algorithm in &report.algorithms {
        let _ = write!(html, "<tr><th>{}</th>", escape(algorithm.algorithm));
        match (&algorithm.alone, &algorithm.refused) {
            (Some(figures), _) => {
                let delay = match figures.delayed {
                    0 => "-".to_owned(),
                    _ => format!("up to {}", duration_ms(figures.longest_delay_ms)),
                };
                for cell in [
                    grouped(figures.units),
                    grouped(figures.denied),
                    grouped(figures.worst_second),
                    grouped(figures.worst_two_seconds),
                    grouped(figures.worst_period),
                    duration_ms(figures.longest_denial_ms),
                    duration_ms(figures.longest_wait_ms),
                    delay,
                    grouped(figures.bytes_per_key),
                ] {
                    let _ = write!(html, "<td>{}</td>", escape(&cell));
                }
            }
            (None, refused) => {
                let why = escape(refused.as_deref().expect("a refusal has a reason"));
                let _ = write!(html, "<td colspan=\"9\" class=\"why\">cannot: {why}</td>");
            }
        }
        html.push_str("</tr>\n");
    }
    html.push_str("</table>\n</section>\n");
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
