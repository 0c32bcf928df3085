//! Metrics as dashboards and alerts name them: `metrics/*.txt` has type, name, and every value of every label.

use std::collections::{BTreeMap, BTreeSet};

use crate::node::{start, start_beside};
use crate::promise::{Promises, text};

const LOSS: &str = "dashboards and alerts that read a metric by its name, type and labels";

/// A line of `metrics/*.txt`: a type, a name, and labels with their values; `*` is any value.
struct Expected<'t> {
    kind: &'t str,
    name: &'t str,
    labels: Vec<(&'t str, Vec<&'t str>)>,
}

impl<'t> Expected<'t> {
    fn read(line: &'t str) -> Self {
        let mut words = line.split(' ');
        let (kind, name) = words.next().zip(words.next()).expect("a type and a name");
        let label = |word: &'t str| {
            let (label, values) = word.split_once('=').expect("a label and its values");
            (label, values.split(',').collect())
        };
        Self { kind, name, labels: words.map(label).collect() }
    }

    /// Every series that the line stands for, as its labels.
    fn series(&self) -> Vec<Vec<(&'t str, &'t str)>> {
        let mut all = vec![Vec::new()];
        for (label, values) in &self.labels {
            let with = |known: &Vec<_>, value| [&known[..], &[(*label, value)]].concat();
            let further = |known| values.iter().map(move |value| with(known, *value));
            all = all.iter().flat_map(further).collect();
        }
        all
    }
}

/// What Prometheus reads.
struct Scrape<'t> {
    types: BTreeMap<&'t str, &'t str>,
    /// Name and labels of each series, each label as `label="value"`.
    series: Vec<(&'t str, BTreeSet<&'t str>)>,
}

impl<'t> Scrape<'t> {
    fn read(text: &'t str) -> Self {
        let types = text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '));
        let lines = text.lines().filter(|line| !line.starts_with('#') && !line.is_empty());
        let series = lines.map(|line| {
            let (series, _value) = line.rsplit_once(' ').expect("a series and its value");
            let (name, labels) = series.split_once('{').unwrap_or((series, ""));
            (name, labels.trim_end_matches('}').split(',').collect())
        });
        Self { types: types.collect(), series: series.collect() }
    }

    fn kind(&self, name: &str) -> Option<&'t str> {
        // The series of a histogram have the name of its metric and a word more.
        let parts = ["", "_bucket", "_sum", "_count"];
        let mut metrics = parts.iter().filter_map(|part| name.strip_suffix(part));
        metrics.find_map(|metric| self.types.get(metric).copied())
    }

    fn has(&self, name: &str, labels: &[(&str, &str)]) -> bool {
        let is_there = |found: &BTreeSet<&str>, (label, value): &(&str, &str)| match *value {
            "*" => found.iter().any(|it| it.starts_with(&format!("{label}=\""))),
            value => found.contains(format!("{label}=\"{value}\"").as_str()),
        };
        let mut series = self.series.iter().filter(|(it, _)| *it == name);
        series.any(|(_, found)| labels.iter().all(|label| is_there(found, label)))
    }
}

/// Holds the metrics of a node against a file of `metrics/`.
#[track_caller]
pub(crate) fn assert_kept(file: &str, scraped: &str) {
    let scrape = Scrape::read(scraped);
    let mut promises = Promises::new(LOSS);
    for line in text(file).lines().filter(|line| !line.starts_with('#')) {
        let expected = Expected::read(line);
        let mut faults = Vec::new();
        if scrape.kind(expected.name) != Some(expected.kind) {
            let found = scrape.kind(expected.name).unwrap_or("not there");
            faults.push(format!("its type is {found}, not {}", expected.kind));
        }
        let series = expected.series().into_iter();
        let gone = series.filter(|labels| !scrape.has(expected.name, labels));
        faults.extend(gone.map(|labels| format!("there is no series with {labels:?}")));
        promises.check(&format!("the metric `{}`", expected.name), &faults);
    }
    promises.assert_kept();
}

/// Everything is there from the start, at 0.
#[test]
fn every_metric_of_a_node_is_there() {
    let node = start(
        "[listen]\nudp = \"127.0.0.1:0\"\nhttp = \"127.0.0.1:0\"\nunix = \"{node}.sock\"\n\
         redis = true\nenvoy = true\n[audit]\n[[limit]]\nname = \"per-key\"\nrate = \"100/h\"\n",
    );
    assert_kept("metrics/node.txt", node.metrics().text());
}

#[test]
fn every_metric_of_a_table_of_customers_is_there() {
    let table = BTreeMap::from([("customers.csv".into(), "key,rate\nann,5/s\n".into())]);
    let file =
        "{listen}\n[[limit]]\nname = \"api\"\nrate = \"1/s\"\ncustomers = \"customers.csv\"\n";
    assert_kept("metrics/customers.txt", start_beside(file, &table).metrics().text());
}

#[test]
fn every_metric_of_a_lockout_and_of_the_tcp_listener_is_there() {
    let limit = "[[limit]]\nname = \"codes\"\nrate = \"1/s\"\nlockout = \"1m\"\n";
    let metrics = start(&format!("{{listen}}\ntcp = \"127.0.0.1:0\"\n{limit}")).metrics();
    assert_kept("metrics/lockouts.txt", metrics.text());
    assert_kept("metrics/tcp.txt", metrics.text());
}

#[test]
fn every_alert_keeps_its_name() {
    let mut promises = Promises::new("routes and silences that select an alert by its name");
    let rules = text("../../contrib/prometheus/rlnode.rules.yml");
    for name in text("metrics/alerts.txt").lines().filter(|line| !line.starts_with('#')) {
        let is_gone = !rules.contains(&format!("alert: {name}\n"));
        promises.check(name, is_gone.then(|| "it is gone".to_owned()).as_slice());
    }
    promises.assert_kept();
}
