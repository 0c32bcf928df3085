//! `/v1/keys/...`: operator commands over HTTP.

use std::collections::HashSet;
use std::sync::Arc;

use axum::extract::{Request as HttpRequest, State};
use axum::http::StatusCode;
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use compact::SortedMap;
use config::{OverrideParameters, describe_override};
use limiter::internals::{Banned, KEY_FIELD, Overridden, unknown_variant};
use limiter::{Network, Op, Operated, Operation, OperationError, Subject};
use serde::Serialize;
use serving::listener::http::check::{
    CheckBody, InvalidHttpRequest, JsonObject, JsonU64, Pairs, ParsedCheck, key_of, parse_body,
    parse_json, to_base64,
};
use serving::listener::http::decision::DecisionJson;
use serving::listener::http::guard::require_operator;
use serving::listener::http::problem::ProblemDetails;
use serving::listener::http::routes;
use serving::node::Node;
use serving::node::OperateError;
use serving::node::exact::NoLeader;

use crate::report::customers::LeftOutJson;
use crate::report::limits::LimitsJson;
use config::wait::MAX_WAIT_MAX;

/// The routes of the operator commands, guarded by [`require_operator`].
pub(super) fn router(node: &Arc<Node>) -> Router<Arc<Node>> {
    let check_route =
        |op| post(move |node: State<Arc<Node>>, body: HttpRequest| peek_or_refund(node, op, body));
    let command_route = |route| {
        post(move |node: State<Arc<Node>>, body: HttpRequest| run_command(node, route, body))
    };
    Router::new()
        .route("/v1/keys/peek", check_route(Op::Peek))
        .route("/v1/keys/refund", check_route(Op::Refund))
        .route("/v1/keys/reset", command_route(KeyRoute::Reset))
        .route("/v1/keys/grant", command_route(KeyRoute::Grant))
        .route("/v1/keys/ban", command_route(KeyRoute::Ban))
        .route("/v1/keys/unban", command_route(KeyRoute::Unban))
        .route("/v1/keys/override", command_route(KeyRoute::Override))
        .route("/v1/keys/end-override", command_route(KeyRoute::EndOverride))
        .route("/v1/keys/end-blocks", post(super::end_blocks::end_blocks))
        .route("/v1/keys/bans", get(bans))
        .route("/v1/keys/overrides", get(overrides))
        .route("/v1/usage", post(super::usage::usage))
        .route("/v1/limits", get(limits))
        .route_layer(from_fn_with_state(Arc::clone(node), require_operator))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum KeyRoute {
    Reset,
    Grant,
    Ban,
    Unban,
    Override,
    EndOverride,
}

impl KeyRoute {
    /// The body fields that this command accepts.
    fn fields(self) -> &'static [&'static str] {
        match self {
            Self::Reset => &["endpoint", "key", "key_b64", "attributes", "limit_name"],
            Self::Grant => &["endpoint", "key", "key_b64", "attributes", "limit_name", "units"],
            Self::Ban => &["key", "key_b64", "ip", "for_ms"],
            Self::Unban => &["key", "key_b64", "ip"],
            Self::Override => &[
                "endpoint",
                "key",
                "key_b64",
                "attributes",
                "limit_name",
                "rate",
                "burst",
                "limit",
                "concurrency",
                "deny",
                "unlimited",
                "for_ms",
            ],
            Self::EndOverride => &["endpoint", "key", "key_b64", "attributes", "limit_name"],
        }
    }
}

/// The body of an operator command, before validation.
#[derive(Default, serde::Deserialize)]
#[serde(default, deny_unknown_fields)]
struct RawKeyCommand {
    endpoint: Option<String>,
    key: Option<String>,
    key_b64: Option<String>,
    attributes: Option<Pairs<String>>,
    ip: Option<String>,
    limit_name: Option<String>,
    units: Option<JsonU64>,
    rate: Option<String>,
    burst: Option<JsonU64>,
    limit: Option<String>,
    concurrency: Option<JsonU64>,
    deny: Option<bool>,
    unlimited: Option<bool>,
    for_ms: Option<JsonU64>,
}

impl RawKeyCommand {
    fn read(body: &[u8], route: KeyRoute) -> Result<Self, InvalidHttpRequest> {
        let JsonObject::<Self>(raw) = parse_json(body)?;
        let given = [
            ("endpoint", raw.endpoint.is_some()),
            ("key", raw.key.is_some()),
            ("key_b64", raw.key_b64.is_some()),
            ("attributes", raw.attributes.is_some()),
            ("ip", raw.ip.is_some()),
            ("limit_name", raw.limit_name.is_some()),
            ("units", raw.units.is_some()),
            ("rate", raw.rate.is_some()),
            ("burst", raw.burst.is_some()),
            ("limit", raw.limit.is_some()),
            ("concurrency", raw.concurrency.is_some()),
            ("deny", raw.deny.is_some()),
            ("unlimited", raw.unlimited.is_some()),
            ("for_ms", raw.for_ms.is_some()),
        ];
        let mut unexpected = given
            .into_iter()
            .filter(|(name, is_given)| *is_given && !route.fields().contains(name));
        match unexpected.next() {
            Some((name, _)) => Err(InvalidHttpRequest::new(format!(
                "`{name}` does not apply to this command; remove it"
            ))),
            None => Ok(raw),
        }
    }

    fn subject(&mut self) -> Result<Subject, InvalidHttpRequest> {
        let Some(ip) = self.ip.take() else {
            let key = self.key.take().map(String::into_bytes);
            return key_of(key, self.key_b64.as_deref()).map(Subject::Key);
        };
        if self.key.is_some() || self.key_b64.is_some() {
            return Err(InvalidHttpRequest::new(
                "a key and `ip` are both present; send one of them",
            ));
        }
        ip.parse::<Network>()
            .map(Subject::Network)
            .map_err(|why| InvalidHttpRequest::new(why.to_string()))
    }

    /// The request that selects the buckets.
    fn target(&mut self) -> Result<ParsedCheck, InvalidHttpRequest> {
        let key = key_of(self.key.take().map(String::into_bytes), self.key_b64.as_deref())?;
        ParsedCheck::new(self.endpoint.take(), key, self.attributes.take())
    }

    fn limit_name(&self) -> Result<&str, InvalidHttpRequest> {
        let name = self.limit_name.as_deref();
        name.ok_or_else(|| InvalidHttpRequest::new("there is no `limit_name`; name the limit"))
    }

    fn units(&self) -> Result<u64, InvalidHttpRequest> {
        let units = self.units.map_or(0, |units| units.0);
        if units == 0 {
            let message = "`units` is missing or 0; grant at least 1";
            return Err(InvalidHttpRequest::new(message));
        }
        Ok(units)
    }

    fn exception(&self) -> OverrideParameters<'_> {
        OverrideParameters {
            rate: self.rate.as_deref(),
            burst: self.burst.map(|burst| burst.0),
            limit: self.limit.as_deref(),
            concurrency: self.concurrency.map(|slots| slots.0),
            deny: self.deny == Some(true),
            unlimited: self.unlimited == Some(true),
        }
    }

    fn for_ns(&self) -> Result<Option<u64>, InvalidHttpRequest> {
        let Some(JsonU64(ms)) = self.for_ms else { return Ok(None) };
        let ns = ms
            .checked_mul(1_000_000)
            .filter(|ns| (1..=limiter::internals::OPERATION_NS_MAX).contains(ns));
        ns.map(Some).ok_or_else(|| {
            let most = limiter::internals::OPERATION_NS_MAX / 1_000_000;
            InvalidHttpRequest::new(format!("`for_ms` must be 1 to {most}; omit it for no expiry"))
        })
    }
}

enum KeyRouteError {
    Invalid(InvalidHttpRequest),
    Operation(OperationError),
    NoLeader(NoLeader),
}

impl From<OperateError> for KeyRouteError {
    fn from(error: OperateError) -> Self {
        match error {
            OperateError::Refused(error) => Self::Operation(error),
            OperateError::NoLeader(error) => Self::NoLeader(error),
        }
    }
}

impl From<InvalidHttpRequest> for KeyRouteError {
    fn from(error: InvalidHttpRequest) -> Self {
        Self::Invalid(error)
    }
}

impl From<OperationError> for KeyRouteError {
    fn from(error: OperationError) -> Self {
        Self::Operation(error)
    }
}

async fn run_command(
    State(node): State<Arc<Node>>,
    route: KeyRoute,
    request: HttpRequest,
) -> Response {
    #[derive(Serialize)]
    struct Done {
        changed: usize,
        units: u64,
        #[serde(skip_serializing_if = "Option::is_none")]
        warning: Option<&'static str>,
        #[serde(flatten)]
        left_out: LeftOutJson,
    }

    let body = match routes::read_body(&node, request).await {
        Ok(body) => body,
        Err(problem) => return (*problem).into_response(),
    };
    let mut left_out = LeftOutJson::default();
    match execute(&node, route, &body, &mut left_out).await {
        Ok((Operated { changed, units, .. }, warning)) => {
            Json(Done { changed, units, warning, left_out }).into_response()
        }
        Err(KeyRouteError::Invalid(error)) => routes::refuse_invalid(&node, error),
        Err(KeyRouteError::NoLeader(error)) => {
            ProblemDetails::new(StatusCode::GATEWAY_TIMEOUT, error.to_string()).into_response()
        }
        Err(KeyRouteError::Operation(error)) => {
            let hint = match error {
                OperationError::NoLimit if !left_out.left_out.is_empty() => {
                    "; give the endpoint or the attributes that the limit needs, or `--all` to the command"
                }
                OperationError::NoLimit if !left_out.by_attribute.is_empty() => {
                    "; the limit counts by an attribute, and `rlnode key peek` says what to add"
                }
                _ => "",
            };
            ProblemDetails::new(status_of(&error), format!("{error}{hint}")).into_response()
        }
    }
}

pub(super) fn status_of(error: &OperationError) -> StatusCode {
    match error {
        OperationError::Request(_) | OperationError::Quota(_) => StatusCode::BAD_REQUEST,
        OperationError::NoLimit => StatusCode::NOT_FOUND,
        OperationError::Full | OperationError::NoRoom => StatusCode::CONFLICT,
        OperationError::Starting => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

/// Runs the command, and notes in `left_out` the buckets of its key that it does not reach.
/// Returns the result, and any warning.
async fn execute(
    node: &Node,
    route: KeyRoute,
    body: &[u8],
    left_out: &mut LeftOutJson,
) -> Result<(Operated, Option<&'static str>), KeyRouteError> {
    let mut raw = RawKeyCommand::read(body, route)?;
    let check;
    let operation = match route {
        KeyRoute::Ban => Operation::Ban { subject: raw.subject()?, for_ns: raw.for_ns()? },
        KeyRoute::Unban => Operation::Unban { subject: raw.subject()? },
        KeyRoute::Reset => {
            check = raw.target()?;
            let limit = raw.limit_name.as_deref();
            Operation::Reset { request: check.to_request(), limit }
        }
        KeyRoute::Grant => {
            check = raw.target()?;
            let (units, limit) = (raw.units()?, raw.limit_name.as_deref());
            Operation::Grant { request: check.to_request(), limit, units }
        }
        KeyRoute::Override => {
            check = raw.target()?;
            let (limit, for_ns) = (raw.limit_name()?, raw.for_ns()?);
            let quota = node.exception(limit, &raw.exception())?;
            Operation::Override { request: check.to_request(), limit, quota, for_ns }
        }
        KeyRoute::EndOverride => {
            check = raw.target()?;
            let limit = raw.limit_name()?;
            Operation::EndOverride { request: check.to_request(), limit }
        }
    };
    if let Operation::Reset { request, .. }
    | Operation::Grant { request, .. }
    | Operation::Override { request, .. }
    | Operation::EndOverride { request, .. } = &operation
    {
        let (plan, limit) = (node.limiter().plan(), raw.limit_name.as_deref());
        // Only its reservation frees a slot.
        let has_slots = matches!(route, KeyRoute::Override | KeyRoute::EndOverride);
        *left_out = LeftOutJson::of(&plan, request, limit, has_slots);
        if matches!(route, KeyRoute::Reset | KeyRoute::Grant) {
            left_out.note_per_node(node, request, limit);
        }
    } else if let Operation::Ban { subject: Subject::Key(_), .. } = &operation {
        *left_out = LeftOutJson::of_ban(&node.limiter().plan());
    }
    Ok((node.operate(&operation).await?, node.warning_about(&operation)))
}

/// Runs a peek or a refund, and responds like `POST /v1/check` with details.
async fn peek_or_refund(State(node): State<Arc<Node>>, op: Op, request: HttpRequest) -> Response {
    #[derive(Serialize)]
    struct Peeked<'d> {
        #[serde(flatten)]
        decision: DecisionJson<'d>,
        #[serde(flatten)]
        left_out: LeftOutJson,
        /// The plans that the request has not named, by attribute.
        #[serde(skip_serializing_if = "SortedMap::is_empty")]
        last_plans: SortedMap<String, String>,
    }

    let body = match routes::read_body(&node, request).await {
        Ok(body) => body,
        Err(problem) => return (*problem).into_response(),
    };
    let mut check = match parse_body(&body) {
        Ok(CheckBody::One(check)) if check.op == Op::Check => check,
        Ok(_) => {
            let message = "this route accepts neither `op` nor `checks`; send a single request";
            return routes::refuse_invalid(&node, InvalidHttpRequest::new(message));
        }
        Err(error) => return routes::refuse_invalid(&node, error),
    };
    if let Err(error) = Node::refuse_mask(&check.to_request()) {
        return ProblemDetails::new(status_of(&error), error.to_string()).into_response();
    }
    check.op = op;
    check.details = true;
    use_segments(&node, &mut check);
    let last_plans = add_last_plans(&node, &mut check);
    // Only an exact limit makes these wait.
    let submitted = routes::submit(&node, node.clock().now_ns(), &check, MAX_WAIT_MAX);
    match routes::await_decision(&node, submitted).await {
        (at_ns, Ok(decision)) => {
            let decision = DecisionJson::new(&decision, true, node.clock(), at_ns);
            // A refund belongs to one request, so it leaves out no bucket of this node.
            let left_out = match op {
                Op::Peek => {
                    LeftOutJson::of(&node.limiter().plan(), &check.to_request(), None, true)
                }
                _ => {
                    let mut left_out = LeftOutJson::default();
                    left_out.note_per_node(&node, &check.to_request(), None);
                    left_out
                }
            };
            Json(Peeked { decision, left_out, last_plans }).into_response()
        }
        (_, Err(undecided)) => routes::refuse_undecided(undecided),
    }
}

/// Lets `check` name the plans that the key's last check has named, unless it names its own. Returns those.
fn add_last_plans(node: &Node, check: &mut ParsedCheck) -> SortedMap<String, String> {
    let request = check.to_request();
    let is_valid = request.validate().is_ok();
    let plans = if is_valid {
        node.limiter().last_plans(node.clock().now_ns(), &request)
    } else {
        Vec::new()
    };
    drop(request);
    check
        .attributes
        .extend(plans.iter().map(|(name, plan)| (name.clone().into(), plan.clone().into())));
    plans.into_iter().collect()
}

/// Gives `check` the spelling under which requests with its key in their path have counted, if any have.
fn use_segments(node: &Node, check: &mut ParsedCheck) {
    let request = check.to_request();
    if request.validate().is_err() {
        return;
    }
    let segments = node.limiter().segments_in_use(node.clock().now_ns(), &request);
    drop(request);
    for (name, value) in &mut check.attributes {
        if let Some((_, segment)) = segments.iter().find(|it| it.0.as_bytes() == name) {
            value.clone_from(segment);
        }
    }
}

/// The subject of a listed ban or override, with the field names that the commands accept.
#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum SubjectJson {
    Key(String),
    KeyB64(String),
    Ip(String),
}

impl SubjectJson {
    fn of_key(key: Vec<u8>) -> Self {
        match String::from_utf8(key) {
            Ok(key) => Self::Key(key),
            Err(error) => Self::KeyB64(to_base64(error.as_bytes())),
        }
    }
}

fn to_ms(ns: u64) -> u64 {
    ns.div_ceil(1_000_000)
}

async fn limits(State(node): State<Arc<Node>>) -> Response {
    let describe = move || Json(LimitsJson::of(&node.limiter().plan())).into_response();
    let described = tokio::task::spawn_blocking(describe).await;
    described.unwrap_or_else(|_| StatusCode::SERVICE_UNAVAILABLE.into_response())
}

#[deny(clippy::wildcard_enum_match_arm)]
async fn bans(State(node): State<Arc<Node>>) -> Response {
    #[derive(Serialize)]
    struct Row {
        #[serde(flatten)]
        subject: SubjectJson,
        remaining_ms: Option<u64>,
    }
    #[derive(Serialize)]
    struct Bans {
        bans: Vec<Row>,
    }

    let row = |ban: Banned| Row {
        subject: match ban.subject {
            Subject::Key(key) => SubjectJson::of_key(key),
            Subject::Network(network) => SubjectJson::Ip(network.to_string()),
            _ => unknown_variant(),
        },
        remaining_ms: ban.for_ns.map(to_ms),
    };
    let bans = node.limiter().bans(node.clock().now_ns());
    Json(Bans { bans: bans.into_iter().map(row).collect() }).into_response()
}

async fn overrides(State(node): State<Arc<Node>>) -> Response {
    #[derive(Serialize)]
    struct Row {
        #[serde(flatten)]
        subject: SubjectJson,
        limit_name: String,
        quota: String,
        remaining_ms: Option<u64>,
    }
    #[derive(Serialize)]
    struct Overrides {
        overrides: Vec<Row>,
    }

    let plan = node.limiter().plan();
    let by_secret = plan.rules().iter().filter(|rule| plan.counts_by_secret(rule));
    let by_secret: HashSet<_> = by_secret.map(limiter::internals::Rule::label).collect();
    let is_secret = |limit: &str| plan.is_secret(KEY_FIELD) || by_secret.contains(limit);
    let row = |it: Overridden| Row {
        subject: SubjectJson::of_key(node.limiter().mask_if(is_secret(&it.limit), &it.key).into()),
        limit_name: it.limit,
        quota: describe_override(&it.quota),
        remaining_ms: it.for_ns.map(to_ms),
    };
    let overridden = node.limiter().overridden(node.clock().now_ns());
    Json(Overrides { overrides: overridden.into_iter().map(row).collect() }).into_response()
}
