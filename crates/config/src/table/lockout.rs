//! `lockout` and `lockout_forget_after`: for how long a limit blocks a key that exceeds it.

use std::time::Duration;

use limiter::Lockout;
use toml::Spanned;

use crate::display;
use crate::syntax::error::Problems;
use crate::syntax::section::ConfigSection;
use crate::syntax::value::parse_duration;

/// `None` means that the limit `section` has no lockout, or that a problem was reported.
pub(crate) fn read_lockout(
    section: &mut ConfigSection<'_, '_>,
    problems: &mut Problems,
) -> Option<Lockout> {
    let parse = |text: &str| parse_duration(text).map(Duration::from_nanos);
    let texts = section.take_strings("lockout", problems);
    let quiet = section.take_parsed("lockout_forget_after", parse, problems);
    let Some(span) = section.value_span("lockout") else {
        let message = "`lockout_forget_after` has no effect without a lockout; write \
                       `lockout = [\"1m\", \"15m\", \"1h\"]`, or drop it";
        problems.add(&quiet?.span(), message);
        return None;
    };
    let read = |it: Spanned<&str>| parse(it.get_ref()).map_err(|why| problems.add(&it.span(), why));
    let steps = texts?.into_iter().map(read).collect::<Result<_, ()>>().ok()?;
    let mut lockout =
        Lockout::new(steps).map_err(|why| problems.add(&span, why.to_string())).ok()?;
    if let Some(quiet) = quiet {
        let changed = lockout.with_forget_after(*quiet.get_ref());
        lockout = changed.map_err(|why| problems.add(&quiet.span(), why.to_string())).ok()?;
    }
    Some(lockout)
}

/// The line of `rlnode explain`.
pub(crate) fn describe_lockout(lockout: &Lockout) -> String {
    let steps: Vec<_> = lockout.steps().iter().map(|it| display::duration(*it)).collect();
    let blocks = format!("blocks a key that exceeds it for {}", steps.join(", then "));
    match lockout.forget_after() {
        Duration::ZERO => blocks,
        quiet => format!("{blocks}; starts over {} after a block", display::duration(quiet)),
    }
}
