//! Limits and their overrides, as configured and before compilation.

use std::sync::Arc;

use super::counted::CountedEvent;
use super::fallbacks::{Missing, WhenIsolated};
use super::lockout::Lockout;
use super::overdraft::Overdraft;
use super::quota::Quota;
use super::reservation::OnExpiry;
use super::selector::Selector;

/// The maximum total number of limits and overrides. Each has a 16-bit rule number.
pub const RULES_MAX: usize = 65_535;
/// The unit that limits count by default. A request costs one of it by default.
pub const DEFAULT_UNIT: &str = "requests";
/// The name of the per-request limit, whose parameters come with each request, as in `CL.THROTTLE`.
/// All such requests share this limit, and the key alone selects the bucket.
pub const CARRIED: &str = "cl.throttle";
/// Longest name of a limit or override, in bytes.
pub const NAME_BYTES_MAX: usize = 64;
/// They have a meaning of their own in a key, whatever a segment is called.
const BUILT_IN_FIELDS: [&str; 4] = ["key", "endpoint", "ip", "host"];

/// A limit: which requests it matches, what it counts, and how much it admits.
///
/// Its settings hold for its overrides too, and their order does not matter.
/// [`crate::Plan::compile`] refuses those that exclude each other.
///
/// ```
/// use limiter::{Limit, Rate, Selector};
///
/// let logins = Limit::new("logins", Rate::per_minute(5).into())
///     .with_selector(Selector::default().with_endpoints(["POST /login"]))
///     .with_key("{ip}");
/// assert_eq!(logins.key(), "{ip}");
/// ```
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a setting of its own")]
pub struct Limit {
    pub(crate) name: String,
    pub(crate) quota: Quota,
    pub(crate) selector: Selector,
    pub(crate) key: String,
    /// See [`Self::with_sent_attributes`].
    pub(crate) sent_attributes: Vec<String>,
    /// See [`Self::with_case_sensitive_paths`].
    pub(crate) has_case_sensitive_paths: bool,
    pub(crate) unit: String,
    pub(crate) missing: Missing,
    pub(crate) ipv4_prefix: u8,
    pub(crate) ipv6_prefix: u8,
    pub(crate) shadow: bool,
    pub(crate) has_headers: bool,
    pub(crate) when_isolated: WhenIsolated,
    pub(crate) on_expiry: OnExpiry,
    pub(crate) is_exact: bool,
    pub(crate) is_per_node: bool,
    /// `None` until [`Self::with_eviction`] sets it.
    pub(crate) evicts: Option<bool>,
    pub(crate) lockout: Option<Lockout>,
    pub(crate) overdraft: Option<Arc<Overdraft>>,
    /// `None` until [`Self::with_deny_in_overrides`] sets it.
    pub(crate) denies_in_overrides: Option<bool>,
    /// See [`Self::with_unlisted`].
    pub(crate) unlisted: Option<Quota>,
    /// See [`Self::with_named_plans`].
    plan_attribute: Option<String>,
    named_plans: Vec<(String, Quota)>,
    pub(crate) count: Option<CountedEvent>,
    pub(crate) overrides: Vec<Override>,
}

impl Limit {
    /// A limit of `quota` on every request, with one bucket per key. The `name` has 1 to
    /// 64 printable ASCII characters without `"`, `\` and `/`.
    pub fn new(name: impl Into<String>, quota: Quota) -> Self {
        Self {
            name: name.into(),
            quota,
            selector: Selector::default(),
            key: "{key}".into(),
            sent_attributes: Vec::new(),
            has_case_sensitive_paths: false,
            unit: DEFAULT_UNIT.into(),
            missing: Missing::Skip,
            ipv4_prefix: 32,
            ipv6_prefix: 64,
            shadow: false,
            has_headers: true,
            when_isolated: WhenIsolated::Split,
            on_expiry: OnExpiry::default(),
            is_exact: false,
            is_per_node: false,
            evicts: None,
            lockout: None,
            overdraft: None,
            denies_in_overrides: None,
            unlisted: None,
            plan_attribute: None,
            named_plans: Vec::new(),
            count: None,
            overrides: Vec::new(),
        }
    }

    /// Replaces the name of [`Self::new`].
    #[must_use]
    pub fn with_name(self, name: impl Into<String>) -> Self {
        Self { name: name.into(), ..self }
    }

    /// Replaces the quota of [`Self::new`].
    #[must_use]
    pub fn with_quota(self, quota: Quota) -> Self {
        Self { quota, ..self }
    }

    /// Sets the requests that the limit applies to. The default is all.
    #[must_use]
    pub fn with_selector(self, selector: Selector) -> Self {
        Self { selector, ..self }
    }

    /// Sets the key template that selects the bucket, such as `{ip}`, `{tenant}:{endpoint}` or `*`.
    /// The default is `{key}`.
    ///
    /// If a request lacks such an attribute, the segment with that name in the limit's endpoint takes its
    /// place, as in `/channels/{channel}/messages`. For `{route}`, the pattern that matched does.
    #[must_use]
    pub fn with_key(self, template: impl Into<String>) -> Self {
        Self { key: template.into(), ..self }
    }

    /// Names the attributes that have a source, so that the path never stands in for them. Otherwise a
    /// caller without a verified `{user}` could spend that user's units at `/users/{user}`.
    #[doc(hidden)]
    #[must_use]
    pub fn with_sent_attributes(self, names: impl IntoIterator<Item = String>) -> Self {
        Self { sent_attributes: names.into_iter().collect(), ..self }
    }

    /// Says whether the segments of forwarded requests keep their capitals, so that listed keys match them.
    #[doc(hidden)]
    #[must_use]
    pub fn with_case_sensitive_paths(self, has_case_sensitive_paths: bool) -> Self {
        Self { has_case_sensitive_paths, ..self }
    }

    /// Sets the unit that the limit counts. The default is `requests`.
    #[must_use]
    pub fn with_unit(self, unit: impl Into<String>) -> Self {
        Self { unit: unit.into(), ..self }
    }

    /// Sets what happens to a request that lacks an attribute of the key. By default, the limit
    /// skips it.
    #[must_use]
    pub fn with_missing(self, missing: Missing) -> Self {
        Self { missing, ..self }
    }

    /// Counts `{ip}` by the first `bits` of an IPv4 address: 1 to 32, which is the default. Below
    /// 32, the limit can have neither listed keys nor a table, because those name single addresses.
    #[must_use]
    pub fn with_ipv4_prefix(self, bits: u8) -> Self {
        Self { ipv4_prefix: bits, ..self }
    }

    /// Counts `{ip}` by the first `bits` of an IPv6 address: 1 to 128. The default is 64.
    #[must_use]
    pub fn with_ipv6_prefix(self, bits: u8) -> Self {
        Self { ipv6_prefix: bits, ..self }
    }

    /// Lets the limit only count and report, and deny nothing.
    #[must_use]
    pub fn with_shadow(self, shadow: bool) -> Self {
        Self { shadow, ..self }
    }

    /// Sets whether response headers describe the limit, as they do by default. Without them, its denial
    /// has only `Retry-After`, and the decision on an admitted request prefers any other limit.
    #[must_use]
    pub fn with_headers(self, has_headers: bool) -> Self {
        Self { has_headers, ..self }
    }

    /// Sets what happens on a node that reaches too few of the members. The default is to split the
    /// limit.
    #[must_use]
    pub fn with_when_isolated(self, when_isolated: WhenIsolated) -> Self {
        Self { when_isolated, ..self }
    }

    /// Sets what the limit does with the estimate of an expired reservation.
    #[must_use]
    pub fn with_on_expiry(self, on_expiry: OnExpiry) -> Self {
        Self { on_expiry, ..self }
    }

    /// Makes the limit exact, which gives it a new identity. It then never evicts, excludes an
    /// overdraft and [`Self::with_per_node`], and counts no slots.
    ///
    /// A standalone limiter decides it like any other. A member asks the leader of the voters,
    /// which only the program `rlnode` runs. Without one, [`Self::when_isolated`] applies.
    #[must_use]
    pub fn with_exact(self, is_exact: bool) -> Self {
        Self { is_exact, ..self }
    }

    /// Lets each member keep the limit for itself, which gives it a new identity. N members then
    /// admit N times the limit, also in a partition. That excludes an overdraft and a lockout.
    ///
    /// Bans and an operator's overrides reach every member. A reset, grant or refund changes only
    /// the bucket of the member that gets it.
    #[must_use]
    pub fn with_per_node(self, is_per_node: bool) -> Self {
        Self { is_per_node, ..self }
    }

    /// Sets whether the limit evicts, as every limit that is not exact does by default. Without room
    /// for a new key, it then drops those of its buckets that have used the least. It keeps slots, and
    /// every bucket that belongs to a listed key, has an operator's quota, or has an open reservation.
    ///
    /// With `false`, [`crate::WhenFull`] decides the checks of new keys instead. `true` goes beyond the
    /// default: a member that has no room to ask its peers then admits half of a key's capacity
    /// without them, even if the limit may guard a login.
    #[must_use]
    pub fn with_eviction(self, evicts: bool) -> Self {
        Self { evicts: Some(evicts), ..self }
    }

    /// Blocks a key that exceeds the limit, and denies it with [`crate::Reason::Limit`]. A shadow
    /// limit blocks nobody. The limit must count, and have neither slots nor
    /// [`crate::WhenLate::Allow`].
    #[must_use]
    pub fn with_lockout(self, lockout: Lockout) -> Self {
        Self { lockout: Some(lockout), ..self }
    }

    /// Lets each member admit some units of a *quiet* key without a wait or a message. A key is
    /// quiet while no member has denied it lately, or competes for its units.
    ///
    /// `rlnode explain` shows the overshoot that this can add. A token or leaky bucket repays
    /// it from its refill. A standalone limiter stays exact.
    ///
    /// Slots have no overdraft. [`crate::WhenLate::Allow`] needs a token or leaky bucket that has
    /// one.
    #[must_use]
    pub fn with_overdraft(self, overdraft: Overdraft) -> Self {
        Self { overdraft: Some(Arc::new(overdraft)), ..self }
    }

    /// Lets a request name one of up to 256 `plans` in its `attribute`, in any letter case. That plan then
    /// replaces the limit's own quota, and the key keeps its usage. Any other request gets the limit's own.
    ///
    /// The plans need the limit's algorithm, and the period of its window or log. An operator's override beats
    /// them, and so does a row of the [table](crate::Plan::with_customers) that denies or has its own quota.
    ///
    /// ```
    /// use limiter::{Limit, Rate};
    ///
    /// let api = Limit::new("api", Rate::per_hour(100).into())
    ///     .with_named_plans("plan", [("pro", Rate::per_hour(1000).into())]);
    /// assert_eq!(api.plan_attribute(), Some("plan"));
    /// ```
    #[must_use]
    pub fn with_named_plans(
        self,
        attribute: impl Into<String>,
        plans: impl IntoIterator<Item = (impl Into<String>, Quota)>,
    ) -> Self {
        let named_plans = plans.into_iter().map(|(name, quota)| (name.into(), quota)).collect();
        Self { plan_attribute: Some(attribute.into()), named_plans, ..self }
    }

    /// Returns the attribute of [`Self::with_named_plans`].
    pub fn plan_attribute(&self) -> Option<&str> {
        self.plan_attribute.as_deref()
    }

    /// Returns the plans of [`Self::with_named_plans`].
    pub fn named_plans(&self) -> &[(String, Quota)] {
        &self.named_plans
    }

    /// Lets only the keys of the limit's [table](crate::Plan::with_customers) count, and the requests that
    /// [name a plan](Self::with_named_plans). Any other leaves no state, and passes only if it `is_admitted`.
    /// The limit's own quota then just says how the plans count.
    #[must_use]
    pub fn with_unlisted(self, is_admitted: bool) -> Self {
        Self { unlisted: Some(if is_admitted { Quota::Unlimited } else { Quota::Deny }), ..self }
    }

    /// Returns the quota of a key that the limit's table lacks.
    pub fn unlisted_quota(&self) -> &Quota {
        self.unlisted.as_ref().unwrap_or(&self.quota)
    }

    /// Sets whether a `deny` in the limit's [table](crate::Plan::with_customers) applies in its
    /// overrides too, as it does by default.
    #[must_use]
    pub fn with_deny_in_overrides(self, denies_in_overrides: bool) -> Self {
        Self { denies_in_overrides: Some(denies_in_overrides), ..self }
    }

    /// Lets the limit count `event` in place of its checks.
    #[doc(hidden)]
    #[must_use]
    pub fn with_count(self, event: CountedEvent) -> Self {
        Self { count: Some(event), ..self }
    }

    /// Replaces the exceptions. The most specific one that matches decides instead of the limit.
    #[must_use]
    pub fn with_overrides(self, overrides: impl IntoIterator<Item = Override>) -> Self {
        Self { overrides: overrides.into_iter().collect(), ..self }
    }

    /// Adds one exception to those of [`Self::with_overrides`].
    #[must_use]
    pub fn with_override(mut self, exception: Override) -> Self {
        self.overrides.push(exception);
        self
    }

    /// Returns the value of [`Self::new`].
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the value of [`Self::new`].
    pub fn quota(&self) -> &Quota {
        &self.quota
    }

    /// Returns the value of [`Self::with_selector`].
    pub fn selector(&self) -> &Selector {
        &self.selector
    }

    /// Returns the value of [`Self::with_key`].
    pub fn key(&self) -> &str {
        &self.key
    }

    /// Whether a segment or the route may stand in for `{field}` in the key.
    #[doc(hidden)]
    pub fn may_read_from_path(&self, field: &str) -> bool {
        !BUILT_IN_FIELDS.contains(&field) && !self.sent_attributes.iter().any(|it| it == field)
    }

    /// Returns the value of [`Self::with_unit`].
    pub fn unit(&self) -> &str {
        &self.unit
    }

    /// Returns the value of [`Self::with_missing`].
    pub fn missing(&self) -> Missing {
        self.missing
    }

    /// Returns the value of [`Self::with_ipv4_prefix`].
    pub fn ipv4_prefix(&self) -> u8 {
        self.ipv4_prefix
    }

    /// Returns the value of [`Self::with_ipv6_prefix`].
    pub fn ipv6_prefix(&self) -> u8 {
        self.ipv6_prefix
    }

    /// Returns the value of [`Self::with_shadow`].
    pub fn is_shadow(&self) -> bool {
        self.shadow
    }

    /// Returns the value of [`Self::with_headers`].
    pub fn has_headers(&self) -> bool {
        self.has_headers
    }

    /// Returns the value of [`Self::with_when_isolated`].
    pub fn when_isolated(&self) -> WhenIsolated {
        self.when_isolated
    }

    /// Returns the value of [`Self::with_on_expiry`].
    pub fn on_expiry(&self) -> OnExpiry {
        self.on_expiry
    }

    /// Returns the value of [`Self::with_exact`].
    pub fn is_exact(&self) -> bool {
        self.is_exact
    }

    /// Returns the value of [`Self::with_per_node`].
    pub fn is_per_node(&self) -> bool {
        self.is_per_node
    }

    /// Returns whether the limit evicts. See [`Self::with_eviction`].
    pub fn evicts(&self) -> bool {
        self.evicts.unwrap_or(!self.is_exact)
    }

    /// Returns the value of [`Self::with_eviction`], if that was called.
    #[doc(hidden)]
    pub fn written_eviction(&self) -> Option<bool> {
        self.evicts
    }

    /// Returns the value of [`Self::with_lockout`].
    pub fn lockout(&self) -> Option<&Lockout> {
        self.lockout.as_ref()
    }

    /// Returns the value of [`Self::with_overdraft`].
    pub fn overdraft(&self) -> Option<&Overdraft> {
        self.overdraft.as_deref()
    }

    /// Returns the value of [`Self::with_deny_in_overrides`].
    pub fn denies_in_overrides(&self) -> bool {
        self.denies_in_overrides.unwrap_or(true)
    }

    /// Returns the value of [`Self::with_deny_in_overrides`], if that was called.
    #[doc(hidden)]
    pub fn written_deny_in_overrides(&self) -> Option<bool> {
        self.denies_in_overrides
    }

    /// Returns the value of [`Self::with_count`].
    #[doc(hidden)]
    pub fn counted_event(&self) -> Option<&CountedEvent> {
        self.count.as_ref()
    }

    /// Returns the value of [`Self::with_overrides`].
    pub fn overrides(&self) -> &[Override] {
        &self.overrides
    }
}

/// An exception to a limit, with its own buckets.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Override {
    /// The name, restricted like that of [`Limit::new`]. `None` derives it from the selector.
    pub name: Option<String>,
    /// The subset of the limit's requests that the override applies to. It must have a condition.
    pub selector: Selector,
    /// How much the override admits.
    pub quota: Quota,
    /// The name, given or derived, that the override had when its usage was counted. Peers, files and
    /// voters know it only by the identity that follows from this, so the usage stays everywhere.
    pub original_name: Option<String>,
}

impl Override {
    /// Gives the requests of `selector` their own `quota`.
    pub fn new(selector: Selector, quota: Quota) -> Self {
        Self { name: None, selector, quota, original_name: None }
    }

    /// Sets [`Self::name`]. A named override keeps its usage when its selector changes.
    #[must_use]
    pub fn with_name(self, name: impl Into<String>) -> Self {
        Self { name: Some(name.into()), ..self }
    }
}
