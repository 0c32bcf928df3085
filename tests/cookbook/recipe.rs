//! Extracts the recipes from a Markdown document.

use crate::answer::Expected;
use crate::call::Call;
use crate::time::{RowTime, midnight_ns};

/// The header row of a table of calls.
pub(crate) const TABLE_HEADER: &str = "| at | call | answer |";

/// A section with a configuration and the calls that demonstrate it.
#[derive(Debug)]
pub(crate) struct Recipe<'d> {
    pub(crate) title: &'d str,
    /// The configuration file.
    pub(crate) file: String,
    /// The table of customers, if the configuration names one.
    pub(crate) customers: String,
    /// The wall-clock time at which the recipe starts.
    pub(crate) start_unix_ns: u64,
    pub(crate) rows: Vec<Row<'d>>,
    /// Whether the `at` column has dates instead of offsets.
    has_dates: bool,
}

/// One row of a table of calls.
#[derive(Debug)]
pub(crate) struct Row<'d> {
    pub(crate) line: usize,
    pub(crate) unix_ns: u64,
    pub(crate) call: Call<'d>,
    pub(crate) answer: Expected<'d>,
}

/// Parses a document. Skips sections that have neither a configuration nor a table of calls.
pub(crate) fn recipes(document: &str) -> Result<Vec<Recipe<'_>>, String> {
    let mut recipes: Vec<Recipe<'_>> = Vec::new();
    let mut lines = (1..).zip(document.lines());
    while let Some((number, line)) = lines.next() {
        let heading = line.strip_prefix("### ").or_else(|| line.strip_prefix("## "));
        if let Some(title) = heading {
            recipes.push(Recipe {
                title,
                file: String::new(),
                customers: String::new(),
                start_unix_ns: 0,
                rows: Vec::new(),
                has_dates: false,
            });
        } else if line == "```toml" || line == "```csv" {
            let Some(recipe) = recipes.last_mut() else {
                return Err(format!("line {number}: TOML before the first recipe"));
            };
            let inside = lines.by_ref().map(|(_, line)| line).take_while(|line| *line != "```");
            let text = if line == "```csv" { &mut recipe.customers } else { &mut recipe.file };
            inside.for_each(|line| text.extend([line, "\n"]));
        } else if line == TABLE_HEADER {
            let Some(recipe) = recipes.last_mut() else {
                return Err(format!("line {number}: calls before the first recipe"));
            };
            // Skip the delimiter row.
            lines.next();
            let rows = lines.by_ref().take_while(|(_, line)| line.starts_with('|'));
            for (number, row) in rows {
                recipe.add(number, row).map_err(|error| format!("line {number}: {error}"))?;
            }
        }
    }
    recipes.retain(|recipe| !recipe.file.is_empty() || !recipe.rows.is_empty());
    for recipe in &recipes {
        if recipe.file.is_empty() {
            return Err(format!("{}: no configuration", recipe.title));
        }
        if recipe.rows.is_empty() {
            return Err(format!("{}: no table of calls", recipe.title));
        }
    }
    Ok(recipes)
}

impl<'d> Recipe<'d> {
    fn add(&mut self, line: usize, row: &'d str) -> Result<(), String> {
        let cells: Vec<_> = row.trim_matches('|').split('|').map(str::trim).collect();
        let [at, call, answer] = cells[..] else { return Err("a row needs three cells".into()) };
        let RowTime { unix_ns, is_date } =
            RowTime::parse(at).ok_or_else(|| format!("`{at}` is not a time"))?;
        match self.rows.last() {
            // A table of dates starts at its first date, and a table of offsets at `0s`.
            None => {
                self.has_dates = is_date;
                self.start_unix_ns = if is_date { unix_ns } else { midnight_ns() };
            }
            Some(_) if is_date != self.has_dates => {
                return Err("use dates or offsets, not both".into());
            }
            Some(before) if unix_ns < before.unix_ns => {
                return Err("the time is before the previous row".into());
            }
            Some(_) => {}
        }
        let (call, answer) = (Call::parse(call)?, Expected::parse(answer)?);
        self.rows.push(Row { line, unix_ns, call, answer });
        Ok(())
    }
}
