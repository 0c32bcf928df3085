//! `overdraft` and `when_late`: what a member admits before its peers know.

use limiter::internals::Fitting;
use limiter::{Overdraft, Quota, WhenLate};

use crate::syntax::error::{Problems, SourceSpan};
use crate::syntax::section::ConfigSection;

/// The settings of a limit, its overrides and its plans, with their positions.
#[derive(Default)]
pub(crate) struct OverdraftSettings {
    overdraft: Overdraft,
    /// The position of the first `overdraft` above 0.
    units_span: Option<SourceSpan>,
    /// The position of `when_late = "allow"`.
    late_span: Option<SourceSpan>,
}

impl OverdraftSettings {
    /// Reads the limit `section`.
    pub(crate) fn read(section: &mut ConfigSection<'_, '_>, problems: &mut Problems) -> Self {
        let mut settings = Self::default();
        let units = settings.read_units(section, None, problems).unwrap_or(0);
        let words = [("deny", Ok(WhenLate::Deny)), ("allow", Ok(WhenLate::Allow))];
        let when_late = section.take_word("when_late", &words, problems).unwrap_or_default();
        settings.overdraft = Overdraft::new(units).with_when_late(when_late);
        settings.late_span =
            section.value_span("when_late").filter(|_| when_late == WhenLate::Allow);
        settings
    }

    /// Reads the override `section`, which is at `index` and has `quota`.
    pub(crate) fn read_override(
        &mut self,
        section: &mut ConfigSection<'_, '_>,
        (index, quota): (usize, Option<&Quota>),
        problems: &mut Problems,
    ) {
        if let Some(units) = self.read_units(section, quota, problems) {
            self.overdraft = std::mem::take(&mut self.overdraft).with_override(index, units);
        }
    }

    /// Reads the plan `section`, which has `name` and `quota`.
    pub(crate) fn read_plan(
        &mut self,
        section: &mut ConfigSection<'_, '_>,
        (name, quota): (Option<&str>, Option<&Quota>),
        problems: &mut Problems,
    ) {
        if let Some((units, name)) = self.read_units(section, quota, problems).zip(name) {
            self.overdraft = std::mem::take(&mut self.overdraft).with_plan(name, units);
        }
    }

    /// What the file says, without what [`Self::fit`] adds.
    pub(crate) fn written(&self) -> &Overdraft {
        &self.overdraft
    }

    /// Fits the limit at `span`.
    pub(crate) fn fit(&mut self, fitting: Fitting, span: &SourceSpan) {
        self.units_span.get_or_insert(span.clone());
        self.overdraft = std::mem::take(&mut self.overdraft).with_fitting(fitting);
    }

    /// The settings, unless they have no effect.
    pub(crate) fn effective(&self) -> Option<&Overdraft> {
        self.units_span().map(|_| &self.overdraft)
    }

    /// Where to report that the limit can have no overdraft.
    pub(crate) fn units_span(&self) -> Option<SourceSpan> {
        self.units_span.clone().or(self.late_span())
    }

    pub(crate) fn late_span(&self) -> Option<SourceSpan> {
        self.late_span.clone()
    }

    fn read_units(
        &mut self,
        section: &mut ConfigSection<'_, '_>,
        quota: Option<&Quota>,
        problems: &mut Problems,
    ) -> Option<u32> {
        let units = section.take_integer("overdraft", 0..=u32::MAX.into(), problems)?;
        let span = units.span();
        let units = u32::try_from(units.into_inner()).expect("the range fits");
        let why = match quota {
            Some(Quota::Deny | Quota::Unlimited) => {
                Some("`overdraft` has no effect where nothing is counted; drop it".to_owned())
            }
            quota => quota.and_then(|it| Some(it.check_overdraft().err()?.to_string())),
        };
        if let Some(why) = why {
            problems.add(&span, why);
        } else if units > 0 {
            self.units_span.get_or_insert(span);
        }
        Some(units)
    }
}
