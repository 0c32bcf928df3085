//! What the status tells an operator: problems, which need attention, and notices, which may be
//! intended.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::Node;

/// One problem or notice. [`as_notices`] has the shorter JSON of a list of notices.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// How urgent it is.
    pub severity: Severity,
    /// What programs match on.
    pub kind: FindingKind,
    /// The members, or the entry of `peers`, that it concerns.
    pub subjects: Vec<String>,
    /// What is wrong. It has no counts where members should share one finding.
    pub problem: String,
    /// What to do. It is empty if `problem` says that too.
    pub remedy: String,
}

/// How urgent a finding is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Requests may get wrong answers now, or a host is down.
    Critical,
    /// Any other problem.
    Warning,
    /// It may be intended, and so changes no exit code.
    Notice,
}

/// The kinds of findings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(missing_docs, reason = "docs/reference/problems.md describes each kind")]
pub enum FindingKind {
    // Links and members.
    Missing,
    Absent,
    Forgotten,
    Partition,
    Untracked,
    NotReady,
    NoReport,
    Clock,
    // Load and memory.
    Overloaded,
    Late,
    Distant,
    Lag,
    Saturated,
    Sampling,
    Memory,
    Gap,
    // Files and credentials.
    Version,
    Limits,
    Lists,
    Gateways,
    Voters,
    Customers,
    Vanished,
    SkippedRows,
    Reload,
    Restart,
    Credentials,
    Refused,
    Refund,
    Certificate,
    ListenerCertificate,
    Storage,
    // Exact limits.
    NoLeader,
    Voter,
    NewGroup,
    // Limits that are not applied.
    MissingAttribute,
    NoSlots,
    NoChecks,
    NotEnforced,
    NotForwarded,
    ProxyAddress,
    UnknownPlan,
    /// A notice without a kind, or a kind of another release.
    #[default]
    #[serde(other)]
    Other,
}

impl FindingKind {
    /// The kinds that a node finds in its own checks.
    pub const OF_CHECKS: [Self; 7] = [
        Self::MissingAttribute,
        Self::NoSlots,
        Self::NoChecks,
        Self::NotEnforced,
        Self::NotForwarded,
        Self::ProxyAddress,
        Self::UnknownPlan,
    ];

    /// The usual severity of this kind.
    pub fn severity(self) -> Severity {
        match self {
            Self::Missing
            | Self::Absent
            | Self::Partition
            | Self::Overloaded
            | Self::Limits
            | Self::Lists
            | Self::Gateways
            | Self::Voters
            | Self::Customers
            | Self::SkippedRows
            | Self::Reload
            | Self::Storage
            | Self::NoLeader
            | Self::MissingAttribute
            | Self::NoSlots => Severity::Critical,
            Self::NoChecks
            | Self::NotEnforced
            | Self::NotForwarded
            | Self::ProxyAddress
            | Self::UnknownPlan
            | Self::Other => Severity::Notice,
            _ => Severity::Warning,
        }
    }

    /// The name that it has in JSON and in metrics.
    pub fn name(self) -> String {
        let name = serde_json::to_value(self).and_then(serde_json::from_value);
        name.expect("a variant without fields is a string")
    }

    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
    fn is_other(&self) -> bool {
        *self == Self::Other
    }
}

impl Finding {
    /// A finding about one `subject`, with the usual severity of its `kind`.
    pub fn new(kind: FindingKind, subject: &str, problem: &str, remedy: &str) -> Self {
        Self {
            severity: kind.severity(),
            kind,
            subjects: vec![subject.to_owned()],
            problem: problem.to_owned(),
            remedy: remedy.to_owned(),
        }
    }

    /// Whether it needs attention.
    pub fn is_problem(&self) -> bool {
        self.severity != Severity::Notice
    }

    /// The problem and the remedy in one line.
    pub fn text(&self) -> String {
        if self.remedy.is_empty() {
            return self.problem.clone();
        }
        format!("{}; {}", self.problem, self.remedy)
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.subjects.join(", "), self.text())
    }
}

/// Gives each finding of a list one `text` in JSON, for `#[serde(with)]`.
pub mod as_notices {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::{Finding, FindingKind};

    #[derive(Serialize, Deserialize)]
    struct NoticeJson {
        #[serde(default, skip_serializing_if = "FindingKind::is_other")]
        kind: FindingKind,
        subjects: Vec<String>,
        text: String,
    }

    /// Writes the list.
    ///
    /// # Errors
    /// The serializer fails.
    pub fn serialize<S: Serializer>(findings: &[Finding], to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(findings.iter().map(|finding| NoticeJson {
            kind: finding.kind,
            subjects: finding.subjects.clone(),
            text: finding.text(),
        }))
    }

    /// Reads the list.
    ///
    /// # Errors
    /// It is malformed.
    pub fn deserialize<'d, D: Deserializer<'d>>(from: D) -> Result<Vec<Finding>, D::Error> {
        let to_finding = |NoticeJson { kind, subjects, text }| Finding {
            subjects,
            ..Finding::new(kind, "", &text, "")
        };
        Ok(Vec::deserialize(from)?.into_iter().map(to_finding).collect())
    }
}

impl Node {
    /// What the latest diagnosis has found in the node's checks.
    pub fn findings(&self) -> Vec<Finding> {
        self.findings.lock().clone()
    }

    /// Replaces the findings with those of a new diagnosis.
    pub fn set_findings(&self, findings: Vec<Finding>) {
        *self.findings.lock() = findings;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_notice_has_one_text_and_survives_the_kind_of_another_release() {
        let json =
            r#"[{"kind":"no_checks","subjects":["a"],"text":"b; c"},{"subjects":[],"text":"d"}]"#;
        let read =
            |json: &str| as_notices::deserialize(&mut serde_json::Deserializer::from_str(json));
        let notices = read(&json.replace(r#"{"subjects"#, r#"{"kind":"new","subjects"#)).unwrap();
        assert_eq!(notices, read(json).unwrap());
        let found = [Finding::new(FindingKind::NoChecks, "a", "b", "c"), notices[1].clone()];
        let mut written = Vec::new();
        as_notices::serialize(&found, &mut serde_json::Serializer::new(&mut written)).unwrap();
        assert_eq!(String::from_utf8(written).unwrap(), json);
    }
}
