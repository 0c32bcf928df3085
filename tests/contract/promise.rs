//! What a failure says: the promise that is broken, what users lose by it, and what was found.

use std::fs;
use std::path::PathBuf;

use serde::de::DeserializeOwned;

/// Broken promises of one part of the product. They are told together, when all were looked at. It lives as
/// long as its test: if that fails, it says what users lose.
#[derive(Debug)]
pub(crate) struct Promises {
    /// What users lose if one is broken.
    loss: String,
    broken: Vec<String>,
}

impl Promises {
    pub(crate) fn new(loss: &str) -> Self {
        Self { loss: loss.to_owned(), broken: Vec::new() }
    }

    /// Notes that `promise` is broken, unless `faults` is empty.
    pub(crate) fn check(&mut self, promise: &str, faults: &[String]) {
        if !faults.is_empty() {
            self.broken.push(format!("broken: {promise}\n    {}", faults.join("\n    ")));
        }
    }

    /// Fails if a promise is broken.
    #[track_caller]
    pub(crate) fn assert_kept(self) {
        assert!(self.broken.is_empty(), "\n\n{}\n", self.broken.join("\n"));
    }
}

/// Also where a test fails in another way, such as a program that gets another answer.
impl Drop for Promises {
    fn drop(&mut self) {
        if std::thread::panicking() {
            show(&format!(
                "\nwhat users lose: {}\nThis worked in a release. Make it work again. Change the \
                 entry only for a break that users gain from, and put its upgrade step into the \
                 changelog. Stored data must always open. See tests/contract/README.md.\n",
                self.loss
            ));
        }
    }
}

#[expect(clippy::print_stderr, reason = "the test harness shows it with the test that failed")]
fn show(text: &str) {
    eprintln!("{text}");
}

/// Where the data of this test is.
pub(crate) fn folder() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/contract")
}

/// The text of a data file.
#[track_caller]
pub(crate) fn text(file: &str) -> String {
    let path = folder().join(file);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// What a data file in TOML says.
#[track_caller]
pub(crate) fn data<T: DeserializeOwned>(file: &str) -> T {
    toml::from_str(&text(file)).unwrap_or_else(|error| panic!("tests/contract/{file}: {error}"))
}
