//! Parses a node's metrics in the Prometheus text format.

/// One scrape.
#[derive(Clone, Debug)]
pub struct Metrics {
    text: String,
    /// Each series (name and labels, verbatim) with its value.
    series: Vec<(String, String)>,
}

impl Metrics {
    /// Reads the text format.
    pub fn parse(text: &str) -> Self {
        let series = text
            .lines()
            .filter(|line| !line.starts_with('#') && !line.is_empty())
            .map(|line| {
                let (series, value) = line.rsplit_once(' ').expect("a series and its value");
                (series.to_owned(), value.to_owned())
            })
            .collect();
        Self { text: text.to_owned(), series }
    }

    /// The scrape as the node sent it.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// The name and labels of every series, verbatim.
    pub fn names(&self) -> Vec<&str> {
        self.series.iter().map(|(series, _)| series.as_str()).collect()
    }

    /// Sums every series of this name that has all of these labels.
    ///
    /// # Panics
    /// If no series matches. Otherwise a misspelt name would always read as 0.
    #[track_caller]
    pub fn sum(&self, name: &str, labels: &[(&str, &str)]) -> u64 {
        let labels: Vec<String> =
            labels.iter().map(|(label, value)| format!("{label}=\"{value}\"")).collect();
        let matching: Vec<u64> = self
            .series
            .iter()
            .filter(|(series, _)| series.split('{').next() == Some(name))
            .filter(|(series, _)| labels.iter().all(|label| series.contains(label.as_str())))
            .map(|(series, value)| {
                value.parse().unwrap_or_else(|_| panic!("`{series}` is not an integer: `{value}`"))
            })
            .collect();
        assert!(!matching.is_empty(), "no `{name}` with {labels:?} in {:#?}", self.names());
        matching.iter().sum()
    }

    /// The value of the series with this name and these labels, if it exists.
    #[track_caller]
    pub fn get(&self, name: &str, labels: &[(&str, &str)]) -> Option<u64> {
        let has = |series: &str| {
            let mut labels = labels.iter();
            labels.all(|(label, value)| series.contains(&format!("{label}=\"{value}\"")))
        };
        let found = self.series.iter().filter(|(it, _)| it.split('{').next() == Some(name));
        let mut found = found.filter(|(series, _)| has(series));
        found.next().map(|(_, value)| value.parse().expect("a whole number"))
    }

    /// The number of checks with this outcome at a listener.
    #[track_caller]
    pub fn checks(&self, listener: &str, outcome: &str) -> u64 {
        self.sum("rlnode_checks_total", &[("door", listener), ("outcome", outcome)])
    }

    /// The number of errors of this kind at a listener.
    #[track_caller]
    pub fn errors(&self, listener: &str, kind: &str) -> u64 {
        self.sum("rlnode_errors_total", &[("door", listener), ("kind", kind)])
    }
}
