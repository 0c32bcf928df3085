//! Parses and checks the `answer` column, such as ``denied by `login`, again in 15m``.

use limiter::{Decision, Reason, Verdict, Wait};

use crate::time::duration_ns;

/// The decision that a row expects. A field that is `None` matches any value.
#[derive(Debug, Default)]
pub(crate) struct Expected<'d> {
    allowed: bool,
    limit_name: Option<&'d str>,
    remaining: Option<u64>,
    retry_after: Option<Wait>,
    reset_after: Option<Wait>,
    delay: Option<Wait>,
    reason: Option<&'d str>,
    /// A shadow limit that would deny.
    would_deny: Option<&'d str>,
}

impl<'d> Expected<'d> {
    pub(crate) fn parse(text: &'d str) -> Result<Self, String> {
        let mut parts = text.split(", ");
        let verdict = parts.next().expect("`split` yields at least one part");
        let mut expected = Self::default();
        match verdict {
            "allowed" => expected.allowed = true,
            "denied" => {}
            _ => {
                let name = verdict.strip_prefix("denied by ").and_then(quoted);
                expected.limit_name = Some(name.ok_or_else(|| unknown(verdict))?);
            }
        }
        for part in parts {
            expected.parse_part(part).ok_or_else(|| unknown(part))?;
        }
        Ok(expected)
    }

    fn parse_part(&mut self, part: &'d str) -> Option<()> {
        let wait = |text| duration_ns(text).map(Wait::from_ns);
        if let Some(left) = part.strip_suffix(" left") {
            self.remaining = Some(left.parse().ok()?);
        } else if part == "never again" {
            self.retry_after = Some(Wait::NEVER);
        } else if let Some(text) = part.strip_prefix("again in ") {
            self.retry_after = Some(wait(text)?);
        } else if let Some(text) = part.strip_prefix("full in ") {
            self.reset_after = Some(wait(text)?);
        } else if let Some(text) = part.strip_prefix("leaves in ") {
            self.delay = Some(wait(text)?);
        } else if let Some(name) = part.strip_prefix("for reason ") {
            self.reason = Some(quoted(name)?);
        } else {
            self.would_deny = Some(quoted(part.strip_suffix(" would deny")?)?);
        }
        Some(())
    }

    /// Compares `decision` with the row. Every call must match the outcome and the denying limit;
    /// only the last call must match the other fields.
    pub(crate) fn compare(&self, decision: &Decision<'_>, is_last: bool) -> Result<(), String> {
        let verdict = &decision.verdict;
        if verdict.allowed != self.allowed {
            return Err(describe(verdict));
        }
        if let Some(name) = self.limit_name {
            compare_text("by", verdict.limit_name, name)?;
        }
        if !is_last {
            return Ok(());
        }
        if let Some(remaining) = self.remaining
            && verdict.remaining != Some(remaining)
        {
            return Err(format!("{} left, not {remaining}", count_text(verdict.remaining)));
        }
        compare_wait("again in", verdict.retry_after, self.retry_after)?;
        compare_wait("full in", verdict.reset_after, self.reset_after)?;
        compare_wait("leaves in", verdict.delay, self.delay)?;
        if let Some(reason) = self.reason {
            compare_text("reason", verdict.reason.as_str(), reason)?;
        }
        let Some(name) = self.would_deny else { return Ok(()) };
        let shadow = decision.details.iter().find(|detail| detail.limit_name == name);
        match shadow {
            Some(detail) if detail.shadow && !detail.allowed => Ok(()),
            Some(_) => Err(format!("`{name}` would allow, or is not a shadow limit")),
            None => Err(format!("`{name}` does not apply")),
        }
    }
}

fn quoted(text: &str) -> Option<&str> {
    text.strip_prefix('`')?.strip_suffix('`')
}

fn unknown(part: &str) -> String {
    format!("`{part}` is not a valid part of an answer")
}

fn describe(verdict: &Verdict<'_>) -> String {
    if verdict.allowed {
        return format!("allowed, {} left", count_text(verdict.remaining));
    }
    let by = match verdict.reason {
        Reason::Unmatched => String::new(),
        _ => format!(" by `{}`", verdict.limit_name),
    };
    format!("denied{by}, again in {} ns", verdict.retry_after.to_ns())
}

fn count_text(count: Option<u64>) -> String {
    count.map_or_else(|| "no count".into(), |count| count.to_string())
}

fn compare_text(label: &str, actual: &str, expected: &str) -> Result<(), String> {
    if actual == expected { Ok(()) } else { Err(format!("{label} `{actual}`, not `{expected}`")) }
}

fn compare_wait(label: &str, actual: Wait, expected: Option<Wait>) -> Result<(), String> {
    match expected {
        // A document gives whole milliseconds, rounded up like those of the node's answers.
        Some(expected) if actual.to_ms() != expected.to_ms() => {
            Err(format!("{label} {} ns, not {}", actual.to_ns(), expected.to_ns()))
        }
        _ => Ok(()),
    }
}
