//! `rlnode why`: explains how a running node, or one with a given file, would decide a request.

use std::error::Error;
use std::path::{Path, PathBuf};

use clap::Args;
use limiter::{ATTRIBUTES_MAX, Limiter, StoreConfig};
use serde_json::json;
use server::host::{clock, random};
use server::listener::http::parse_why;
use server::node::engine::Engine;
use server::node::{Node, NodeReadiness};
use server::report::Audience;
use server::report::why::WhyJson;
use server::report::why_request::RequestJson;

use super::check::parse_attribute;
use super::costs::CostArgs;
use super::http_client::{READ_TIMEOUT, TargetArgs, percent_encoded};
use super::why_curl::CurlArgs;
use super::why_text::{format_decision, format_why};
use super::{Console, load_config};
use crate::exit::Exit;

/// Show why a request would be allowed or denied; changes nothing
#[derive(Debug, Args)]
#[command(mut_arg("cost", |cost| cost.help("Cost of the request; may be repeated [default: 1]")))]
#[command(after_help = "Exit codes: 0 on success, 2 if the input is invalid, or if the node \
                        refuses the request or does not answer.")]
pub(crate) struct WhyArgs {
    /// URL or path that a caller requests; with a key, the endpoint of a check, such as `POST /login`
    #[arg(value_name = "URL|ENDPOINT")]
    endpoint: String,
    /// Key that identifies the caller
    key: Option<String>,
    /// Attribute of the check, or one that the gateway adds, such as plan=pro; may be repeated
    #[arg(long = "attribute", value_name = "NAME=VALUE", value_parser = parse_attribute)]
    attributes: Vec<(String, String)>,
    #[command(flatten)]
    costs: CostArgs,
    #[command(flatten)]
    curl: CurlArgs,
    /// Decide by this configuration file, and ask no node
    #[arg(long, value_name = "FILE", conflicts_with = "addr")]
    config: Option<PathBuf>,
    #[command(flatten)]
    target: TargetArgs,
    /// Print the node's JSON response
    #[arg(long)]
    json: bool,
}

impl WhyArgs {
    /// Prints the explanation.
    pub(crate) fn run(self, output: &mut Console<'_>) -> Exit {
        output.print_result(self.explain().map_err(|error| error.to_string()))
    }

    fn explain(&self) -> Result<String, Box<dyn Error>> {
        let question = match &self.key {
            Some(key) => Question::Check(self.query(key)?),
            None => Question::Forwarded(self.request()?),
        };
        let why = match &self.config {
            Some(file) => question.ask_file(file)?,
            None => question.ask_node(&self.target)?,
        };
        Ok(match &self.config {
            _ if self.json => serde_json::to_string_pretty(&why)?,
            Some(file) => {
                let text = format_decision(&why);
                let masks = if text.contains("masked-") {
                    ", and with masks that no node knows"
                } else {
                    ""
                };
                format!("{}, without any usage{masks}\n{text}", file.display())
            }
            None => format_why(&why, clock::unix_ms()),
        })
    }

    fn request(&self) -> Result<RequestJson, String> {
        let mut request = self.curl.to_request(&self.endpoint).map_err(|it| it.to_string())?;
        for (name, value) in &self.attributes {
            request.added.insert(format!("attr.{name}"), value.clone());
        }
        for (unit, cost) in self.costs.to_costs()? {
            let unit = String::from_utf8_lossy(unit);
            request.added.insert(format!("cost.{unit}"), cost.to_string());
        }
        Ok(request)
    }

    fn query(&self, key: &str) -> Result<String, String> {
        if self.attributes.len() > ATTRIBUTES_MAX {
            let given = self.attributes.len();
            return Err(format!("there are {given} attributes; give {ATTRIBUTES_MAX} at most"));
        }
        let mut query =
            format!("endpoint={}&key={}", percent_encoded(&self.endpoint), percent_encoded(key));
        for (name, value) in &self.attributes {
            let (name, value) = (percent_encoded(name), percent_encoded(value));
            query.push_str(&format!("&attr.{name}={value}"));
        }
        for (unit, cost) in self.costs.to_costs()? {
            let unit = percent_encoded(&String::from_utf8_lossy(unit));
            query.push_str(&format!("&cost.{unit}={cost}"));
        }
        Ok(query)
    }
}

enum Question {
    /// The query of `GET /v1/why`.
    Check(String),
    /// The body of `POST /v1/why`.
    Forwarded(RequestJson),
}

impl Question {
    fn ask_node(&self, target: &TargetArgs) -> Result<WhyJson, String> {
        let operator = target.operator()?;
        match self {
            Self::Check(query) => operator.get(&format!("/v1/why?{query}"), READ_TIMEOUT),
            Self::Forwarded(request) => {
                operator.post("/v1/why", &json!(request), READ_TIMEOUT).map_err(|it| it.message)
            }
        }
    }

    fn ask_file(&self, file: &Path) -> Result<WhyJson, Box<dyn Error>> {
        let node = unconnected_node(file)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
        Ok(match self {
            Self::Check(query) => {
                let check = parse_why(query).map_err(|error| error.to_string())?;
                let check = check.with_paths(node.settings().paths);
                runtime.block_on(WhyJson::of(&node, &check.to_request(), Audience::Operator))?
            }
            Self::Forwarded(request) => {
                runtime.block_on(WhyJson::of_forwarded(&node, request, Audience::Operator))
            }
        })
    }
}

/// A node with the limits of `file`, but without its listeners, peers and storage.
fn unconnected_node(file: &Path) -> Result<Node, Box<dyn Error>> {
    let config = load_config(file, None)?;
    let store = StoreConfig {
        memory_bytes: config.memory.max_bytes,
        entries_max: config.memory.max_entries,
        when_full: config.memory.when_full,
        // With a fixed secret, a reader of the output could test guesses against its masks.
        secret: random::bytes()?,
    };
    let engine = Engine::Standalone(Box::new(Limiter::new(config.plan, store)));
    let node = Node::new(config.node, Vec::new(), engine);
    node.apply(config.live);
    node.set_readiness(NodeReadiness::Ready);
    Ok(node)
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
        let want = "endpoint=GET%20%2Fa%3Fb%26c%3Dd&key=%C3%A4%2B%25&attr.plan=p%3Dq";
        assert_eq!(why.query(why.key.as_ref().unwrap()).unwrap(), format!("{want}&cost.a%26b=2"));
    }
}
