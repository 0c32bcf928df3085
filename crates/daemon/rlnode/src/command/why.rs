//! `rlnode why ENDPOINT KEY`: explains how a running node would decide a request.

use clap::Args;
use limiter::ATTRIBUTES_MAX;
use server::host::clock;
use server::report::why::WhyJson;

use super::Console;
use super::check::parse_attribute;
use super::costs::CostArgs;
use super::http_client::{READ_TIMEOUT, TargetArgs, percent_encoded};
use super::why_text::format_why;
use crate::exit::Exit;

/// Show why a request would be allowed or denied; changes nothing
#[derive(Debug, Args)]
#[command(mut_arg("cost", |cost| cost.help("Cost of the request; may be repeated [default: 1]")))]
#[command(after_help = "Exit codes: 0 on success, 2 if the node refuses the request or does not \
                        answer.")]
pub(crate) struct WhyArgs {
    /// Endpoint of the request, such as `POST /login`
    endpoint: String,
    /// Key that identifies the caller
    key: String,
    /// Attribute of the request, such as plan=pro; may be repeated
    #[arg(long = "attribute", value_name = "NAME=VALUE", value_parser = parse_attribute)]
    attributes: Vec<(String, String)>,
    #[command(flatten)]
    costs: CostArgs,
    #[command(flatten)]
    target: TargetArgs,
    /// Print the node's JSON response
    #[arg(long)]
    json: bool,
}

impl WhyArgs {
    /// Fetches and prints the explanation.
    pub(crate) fn run(self, output: &mut Console<'_>) -> Exit {
        let result = self.fetch().and_then(|why| {
            if self.json {
                serde_json::to_string_pretty(&why).map_err(|error| error.to_string())
            } else {
                Ok(format_why(&why, clock::unix_ms()))
            }
        });
        output.print_result(result)
    }

    fn fetch(&self) -> Result<WhyJson, String> {
        if self.attributes.len() > ATTRIBUTES_MAX {
            let given = self.attributes.len();
            return Err(format!("there are {given} attributes; give {ATTRIBUTES_MAX} at most"));
        }
        self.target.operator()?.get(&self.path()?, READ_TIMEOUT)
    }

    /// Builds the path and query of the HTTP request.
    fn path(&self) -> Result<String, String> {
        let mut path = format!(
            "/v1/why?endpoint={}&key={}",
            percent_encoded(&self.endpoint),
            percent_encoded(&self.key)
        );
        for (name, value) in &self.attributes {
            let (name, value) = (percent_encoded(name), percent_encoded(value));
            path.push_str(&format!("&attr.{name}={value}"));
        }
        for (unit, cost) in self.costs.to_costs()? {
            let unit = percent_encoded(&String::from_utf8_lossy(unit));
            path.push_str(&format!("&cost.{unit}={cost}"));
        }
        Ok(path)
    }
}

#[cfg(test)]
mod tests {
    use clap::{Command, FromArgMatches};

    use super::*;

    #[test]
    fn arguments_are_percent_encoded() {
        let line = ["why", "GET /a?b&c=d", "ä+%", "--attribute", "plan=p=q", "--cost", "a&b=2"];
        let matches = WhyArgs::augment_args(Command::new("why")).get_matches_from(line);
        let why = WhyArgs::from_arg_matches(&matches).unwrap();
        let want = "/v1/why?endpoint=GET%20%2Fa%3Fb%26c%3Dd&key=%C3%A4%2B%25&attr.plan=p%3Dq";
        assert_eq!(why.path().unwrap(), format!("{want}&cost.a%26b=2"));
    }
}
