//! `rlnode why`: explains how a running node, or one with a given file, would decide a request, and
//! lists the caller's past denials.

use std::error::Error;
use std::path::{Path, PathBuf};

use clap::Args;
use config::display::escaped;
use limiter::internals::ATTRIBUTES_MAX;
use limiter::{Limiter, StoreConfig};
use serde_json::json;
use server::report::denial_search::DenialSearch;
use server::report::denials::DenialsJson;
use server::report::why::WhyJson;
use server::report::why_request::RequestJson;
use serving::host::{clock, random};
use serving::listener::http::parse_why;
use serving::node::access::Audience;
use serving::node::engine::Engine;
use serving::node::{Node, NodeReadiness};

use super::check::parse_attribute;
use super::costs::CostArgs;
use super::hints::Hints;
use super::http_client::{FLEET_TIMEOUT, Operator, READ_TIMEOUT, TargetArgs, percent_encoded};
use super::why_curl::CurlArgs;
use super::why_denials_text::format_history;
use super::why_masks::GivenMasks;
use super::why_text::{format_ban_and_overrides, format_decision, format_why};
use super::{Console, load_config};
use crate::exit::Exit;

const LITERAL_KEY: &str = "note: this explains a direct check with the whole text as its key; for a \
                           gateway's request, type `rlnode why URL -H 'Authorization: ...'`";
const NO_ADDRESS: &str = "the search had no address; give the caller's with --ip";
const NO_KEY: &str = "limits that count by key were searched only for this address; if the caller \
                      has an API key, give --key too";

/// Show why a request is allowed or denied, and find past denials
#[derive(Debug, Args)]
#[command(mut_arg("cost", |cost| cost.help("Cost of the request; may be repeated [default: 1]")))]
#[command(after_help = "Exit codes: 0 on success, 2 if the input is invalid, or if the node \
                        refuses the request or does not answer.")]
pub(crate) struct WhyArgs {
    /// URL or path that a caller requests; with a key, the endpoint of a check, such as `POST /login`
    #[arg(value_name = "URL|ENDPOINT")]
    endpoint: Option<String>,
    /// Key that identifies the caller, or its mask from `rlnode top`
    key: Option<String>,
    /// Attribute of the check, or one that the gateway adds, such as plan=pro; may be repeated
    #[arg(long = "attribute", value_name = "NAME=VALUE", value_parser = parse_attribute)]
    attributes: Vec<(String, String)>,
    #[command(flatten)]
    costs: CostArgs,
    #[command(flatten)]
    curl: CurlArgs,
    /// Decide by this configuration file, and ask no node
    #[arg(long, value_name = "FILE", conflicts_with = "addr", requires = "endpoint")]
    config: Option<PathBuf>,
    #[command(flatten)]
    target: TargetArgs,
    /// Print the node's JSON response
    #[arg(long)]
    json: bool,
    /// Also show the replication of each bucket, the peers, and all hints
    #[arg(long)]
    verbose: bool,
    #[arg(skip)]
    masks: GivenMasks,
}

impl WhyArgs {
    /// Prints the explanation.
    pub(crate) fn run(mut self, output: &mut Console<'_>) -> Exit {
        if self.config.is_none() {
            let values = self.attributes.iter_mut().map(|(_, value)| value);
            let arguments = self.endpoint.iter_mut().chain(&mut self.key).chain(values);
            let arguments = arguments.chain(self.curl.with_keys()).collect();
            self.masks = GivenMasks::resolve(arguments, &self.target);
        }
        let text = match &self.endpoint {
            Some(endpoint) => self.explain(endpoint),
            None => self.list_denials(),
        };
        output.print_result(text.map(|it| self.masks.restore(it)).map_err(|it| it.to_string()))
    }

    fn explain(&self, endpoint: &str) -> Result<String, Box<dyn Error>> {
        let question = match &self.key {
            Some(key) => Question::Check(self.query(endpoint, key)?),
            None => Question::Forwarded(self.request(endpoint)?),
        };
        if let Some(file) = &self.config {
            return self.explain_by_file(&question, file);
        }
        let operator = self.target.operator()?;
        let why = question.ask_node(&operator)?;
        if self.json {
            return Ok(serde_json::to_string_pretty(&why)?);
        }
        let text = format_why(&why, clock::unix_ms(), self.verbose);
        let mut hints = Hints::default();
        // A direct check keeps the scheme in its key, so this bucket may not be the one that is meant.
        if self.key.as_deref().is_some_and(has_scheme) {
            hints.add([LITERAL_KEY.to_owned()]);
        }
        let search = self.search_for(question);
        let denials = if why.may_find_denials {
            find_denials(&operator, &search)
        } else {
            Err("only an operator can ask for them".into())
        };
        let history = match denials {
            Ok(denials) => self.format_denials(&denials, &search, hints),
            Err(cause) => {
                let hints = self.lines_of(hints);
                format!("{hints}denials of the last week: not shown; {cause}")
            }
        };
        Ok(format!("{}{text}\n{history}", self.masks.note()))
    }

    fn explain_by_file(&self, question: &Question, file: &Path) -> Result<String, Box<dyn Error>> {
        let why = question.ask_file(file)?;
        if self.json {
            return Ok(serde_json::to_string_pretty(&why)?);
        }
        let text = format_decision(&why, self.verbose);
        let masks =
            if text.contains("masked-") { ", and with masks that no node knows" } else { "" };
        Ok(format!("{text}decided by {}, without any usage{masks}", file.display()))
    }

    fn search_for(&self, question: Question) -> DenialSearch {
        let Question::Forwarded(request) = question else { return self.search_by_values() };
        if !self.masks.listed.is_empty() {
            return DenialSearch { listed: self.masks.listed.clone(), ..DenialSearch::default() };
        }
        // The example address would rule out the limits for other networks.
        let address = self.curl.ip.map(|it| it.to_string()).unwrap_or_default();
        DenialSearch {
            request: Some(RequestJson { address, ..request }),
            ..DenialSearch::default()
        }
    }

    fn list_denials(&self) -> Result<String, Box<dyn Error>> {
        let search = self.search_by_values();
        if search == DenialSearch::default() {
            return Err("give a URL, or an endpoint and a key; to list only past denials, give \
                        --key, --ip or --attribute"
                .into());
        }
        let operator = self.target.operator()?;
        let denials = find_denials(&operator, &search)?;
        if self.json {
            return Ok(serde_json::to_string_pretty(&denials)?);
        }
        let history = self.format_denials(&denials, &search, Hints::default());
        Ok(ban_and_overrides(&operator, &search) + &history)
    }

    /// Formats the `denials` that `search` has found, with hints on what it has missed.
    fn format_denials(
        &self,
        denials: &DenialsJson,
        search: &DenialSearch,
        mut hints: Hints,
    ) -> String {
        if !denials.missing.is_empty() {
            let names = Vec::from_iter(denials.missing.iter().map(|it| escaped(it))).join("` or `");
            let values = if denials.missing.len() == 1 { "that value" } else { "those values" };
            hints.add([format!(
                "not searched: the limits that count by `{names}`; give {values} too"
            )]);
        }
        hints.add(denials.left_out.iter().map(|name| {
            let name = escaped(name);
            format!("left out: `{name}` has denied other requests of this caller; give fewer values to list them")
        }));
        if search.request.is_some() && self.curl.ip.is_none() {
            hints.add([NO_ADDRESS.to_owned()]);
        }
        if search.key.is_empty() && search.attributes.contains_key("ip") {
            hints.add([NO_KEY.to_owned()]);
        }
        format_history(denials, &self.lines_of(hints))
    }

    fn lines_of(&self, hints: Hints) -> String {
        hints.into_lines(self.verbose, "--verbose").into_iter().map(|line| line + "\n").collect()
    }

    fn search_by_values(&self) -> DenialSearch {
        let CurlArgs { added_key, added_endpoint, ip, .. } = &self.curl;
        let ip = ip.map(|it| ("ip".to_owned(), it.to_string()));
        DenialSearch {
            key: self.key.as_ref().or(added_key.as_ref()).cloned().unwrap_or_default(),
            endpoint: self
                .endpoint
                .as_ref()
                .or(added_endpoint.as_ref())
                .cloned()
                .unwrap_or_default(),
            attributes: self.attributes.iter().cloned().chain(ip).collect(),
            listed: self.masks.listed.clone(),
            ..DenialSearch::default()
        }
    }

    fn request(&self, url: &str) -> Result<RequestJson, String> {
        let mut request = self.curl.to_request(url).map_err(|it| it.to_string())?;
        for (name, value) in &self.attributes {
            request.added.insert(format!("attr.{name}"), value.clone());
        }
        for (unit, cost) in self.costs.to_costs()? {
            let unit = String::from_utf8_lossy(unit);
            request.added.insert(format!("cost.{unit}"), cost.to_string());
        }
        Ok(request)
    }

    fn query(&self, endpoint: &str, key: &str) -> Result<String, String> {
        if self.attributes.len() > ATTRIBUTES_MAX {
            let given = self.attributes.len();
            return Err(format!("there are {given} attributes; give {ATTRIBUTES_MAX} at most"));
        }
        let attributes = self.attributes.iter().map(|(name, value)| (name, value));
        let mut query = check_query(endpoint, key, attributes);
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
    fn ask_node(&self, operator: &Operator) -> Result<WhyJson, String> {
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

fn check_query<'a>(
    endpoint: &str,
    key: &str,
    attributes: impl Iterator<Item = (&'a String, &'a String)>,
) -> String {
    let mut query = format!("endpoint={}&key={}", percent_encoded(endpoint), percent_encoded(key));
    for (name, value) in attributes {
        query.push_str(&format!("&attr.{}={}", percent_encoded(name), percent_encoded(value)));
    }
    query
}

/// Formats the ban and the overrides that the caller of `search` has now.
fn ban_and_overrides(operator: &Operator, search: &DenialSearch) -> String {
    // A check needs a key. In a limit by an attribute, an operator gives that value in its place.
    let key = match search.attributes.values().next() {
        Some(value) if search.key.is_empty() => value,
        _ => &search.key,
    };
    let query = check_query(&search.endpoint, key, search.attributes.iter());
    // A search accepts values that no check can have, and those have no ban or override.
    let why = Question::Check(query).ask_node(operator);
    why.map(|why| format_ban_and_overrides(&why)).unwrap_or_default()
}

fn has_scheme(key: &str) -> bool {
    let Some((word, _)) = key.trim_start().split_once(' ') else { return false };
    ["authorization:", "basic", "bearer", "token"].iter().any(|it| it.eq_ignore_ascii_case(word))
}

fn find_denials(operator: &Operator, search: &DenialSearch) -> Result<DenialsJson, String> {
    operator.post("/v1/denials", &json!(search), FLEET_TIMEOUT).map_err(|it| it.message)
}

/// A node with the limits of `file`, but without its listeners, peers and storage.
fn unconnected_node(file: &Path) -> Result<Node, Box<dyn Error>> {
    let config = load_config(file, None)?;
    // With a fixed secret, a reader of the output could test guesses against its masks.
    let store = StoreConfig::new(config.memory.max_bytes, random::bytes()?)
        .with_entries_max(config.memory.max_entries)
        .with_when_full(config.memory.when_full);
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
        assert_eq!(why.query(line[1], line[2]).unwrap(), format!("{want}&cost.a%26b=2"));
    }
}
