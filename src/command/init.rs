//! `rlnode init`: writes a first configuration, from flags or from the answers to two questions.

use std::io::{BufRead, IsTerminal, stdin};
use std::path::{Path, PathBuf};

use clap::Args;

use super::config_file::{FILE_NAME, already_exists, write};
use super::key_notes::shell_word;
use super::starter::{DEFAULT_RATE, StarterFlags, checked_rate};
use super::{Console, host};
use crate::exit::Exit;

/// Write a short configuration file
///
/// Without --limit, it asks in a terminal, and else uses 100/min.
#[derive(Debug, Args)]
#[command(after_help = "Exit codes: 0 if the file is written, 1 if it exists, would be invalid \
                        or cannot be written.")]
pub(crate) struct InitArgs {
    #[command(flatten)]
    flags: StarterFlags,
    /// Host of the cluster; repeat it for every host, including this one [default: no cluster]
    #[arg(long = "peer", value_name = "HOST[:PORT]", value_delimiter = ',')]
    peers: Vec<String>,
    /// File to write, or - for standard output
    #[arg(short, long, value_name = "FILE", default_value = FILE_NAME)]
    output: PathBuf,
    /// Overwrite the file if it exists
    #[arg(long)]
    force: bool,
}

impl InitArgs {
    /// Writes the file, and prints the commands that come next.
    pub(crate) fn run(self, output: &mut Console<'_>) -> Exit {
        match self.create(output) {
            Ok(text) => {
                output.print(text.as_bytes());
                Exit::Success
            }
            Err(error) => {
                output.print_error(&error);
                Exit::Refused
            }
        }
    }

    /// Returns the text for standard output.
    fn create(mut self, output: &mut Console<'_>) -> Result<String, String> {
        let is_printed = self.output == Path::new("-");
        // The user should not answer questions in vain.
        if !is_printed && !self.force && self.output.exists() {
            return Err(already_exists(&self.output));
        }
        if self.flags.limit.is_none() && stdin().is_terminal() {
            self.ask(&mut stdin().lock(), output)?;
        }
        let text = self.flags.to_toml(&self.peers);
        let config = config::parse(text.as_bytes(), &self.output, &host(None)?)
            .map_err(|errors| format!("the result is not valid; nothing is written:\n{errors}"))?;
        for warning in &config.warnings {
            output.print_error(&format_args!("warning: {warning}"));
        }
        if is_printed {
            return Ok(text);
        }
        write(&self.output, &text, self.force)?;
        Ok(self.next_steps())
    }

    fn ask(&mut self, input: &mut dyn BufRead, output: &mut Console<'_>) -> Result<(), String> {
        while self.flags.limit.is_none() {
            let question = format!("How many requests may each key send? [{DEFAULT_RATE}]");
            let answer = answer_to(&question, input, output)?;
            match checked_rate(if answer.is_empty() { DEFAULT_RATE } else { &answer }) {
                Ok(rate) => self.flags.limit = Some(rate),
                Err(error) => output.print_error(&error),
            }
        }
        if self.peers.is_empty() {
            let question = "Which hosts share this limit, as in `edge-1 edge-2`? [only this one]";
            let answer = answer_to(question, input, output)?;
            let hosts = answer.split([' ', ',']).filter(|host| !host.is_empty());
            self.peers = hosts.map(str::to_owned).collect();
        }
        Ok(())
    }

    fn next_steps(&self) -> String {
        let file = shell_word(&self.output.to_string_lossy());
        let start = match self.output == Path::new(FILE_NAME) {
            true => "rlnode".to_owned(),
            false => format!("rlnode --config {file}"),
        };
        if self.peers.is_empty() {
            return format!("wrote {file}; start the node with:\n  {start}\n");
        }
        let certs = shell_word(&self.output.with_file_name("certs").to_string_lossy());
        format!(
            "wrote {file}; create the certificates with:\n  \
             rlnode cert init --dir {certs}\n  \
             rlnode cert issue --dir {certs} --node '*'\n\
             copy {file} and {certs} to every host, but without ca.key; start each node with:\n  \
             {start}\n"
        )
    }
}

/// Asks on standard error, because standard output may be the file.
fn answer_to(
    question: &str,
    input: &mut dyn BufRead,
    output: &mut Console<'_>,
) -> Result<String, String> {
    let _ = write!(output.err, "{question} ");
    let mut line = String::new();
    match input.read_line(&mut line) {
        Ok(0) => Err("the input ended; nothing is written".into()),
        Ok(_) => Ok(line.trim().to_owned()),
        Err(error) => Err(format!("the answer cannot be read: {error}; nothing is written")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the answers that `input` gives, and the text on the terminal.
    fn asked(input: &str) -> (Result<(String, Vec<String>), String>, String) {
        let (flags, output) = (StarterFlags::default(), FILE_NAME.into());
        let mut init = InitArgs { flags, peers: Vec::new(), output, force: false };
        let mut shown = Vec::new();
        let console = &mut Console { out: &mut std::io::sink(), err: &mut shown };
        let result = init.ask(&mut input.as_bytes(), console);
        let answers = result.map(|()| (init.flags.limit.expect("a rate"), init.peers));
        (answers, String::from_utf8(shown).expect("text"))
    }

    #[test]
    fn empty_answers_choose_the_defaults() {
        assert_eq!(asked("\n\n").0, Ok(("100/min".into(), Vec::new())));
    }

    #[test]
    fn an_invalid_rate_is_explained_and_asked_again() {
        let (answers, shown) = asked("lots\n5 per second\na, b:9\n");
        assert_eq!(answers, Ok(("5 per second".into(), vec!["a".into(), "b:9".into()])));
        assert!(shown.contains("the rate `lots`"), "{shown}");
    }

    #[test]
    fn the_end_of_the_input_cancels() {
        assert_eq!(asked("10/s\n").0, Err("the input ended; nothing is written".into()));
    }
}
