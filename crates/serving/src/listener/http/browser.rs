//! Recognises a request that a web page has made a browser send.
//!
//! A page reaches loopback in two ways. It can name the node's address, and the browser then marks
//! the request as cross-site. Or it can point a name of its own at that address, which `Host` shows.

use std::net::IpAddr;

use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderName, Uri, header};

use super::guard::TOKEN;
use crate::node::access::AccessRefusal;

const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");
const PURPOSE: HeaderName = HeaderName::from_static("sec-purpose");

/// Where a listener is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::listener) enum Port {
    /// Plain TCP on loopback.
    Loopback,
    /// TLS on loopback. The certificate keeps a browser from coming under a foreign name.
    LoopbackTls,
    /// A unix socket, which no browser opens, or an address that the file has opened to other hosts.
    Other,
}

/// Why a listener at `port` refuses the request, unless that has a token.
pub(super) fn objection(port: Port, headers: &HeaderMap) -> Option<AccessRefusal> {
    // A gateway passes on the `Host` and the marks of its visitors, who come from any site.
    if port == Port::Other || headers.keys().any(is_of_gateway) {
        return None;
    }
    if is_cross_site(headers) {
        return Some(AccessRefusal::CrossSite);
    }
    (port == Port::Loopback && has_foreign_host(headers)).then_some(AccessRefusal::ForeignHost)
}

/// Whether a browser has sent the request for a page of another site.
pub(super) fn is_cross_site(headers: &HeaderMap) -> bool {
    if let Some(site) = text(headers, FETCH_SITE) {
        // A page can have any address prefetched, and the browser then names no site, as it does
        // for an address that its user has typed.
        return site == "cross-site" || (site == "none" && headers.contains_key(PURPOSE));
    }
    // Browsers send only `Origin` to another host without TLS. They ask first before they send JSON
    // to another site, and the node never agrees.
    let Some(origin) = text(headers, header::ORIGIN) else { return false };
    if text(headers, header::CONTENT_TYPE).is_some_and(|it| it.starts_with("application/json")) {
        return false;
    }
    let (Ok(origin), Some(own)) = (origin.parse::<Uri>(), authority(headers)) else { return true };
    origin.host() != Some(own.host())
}

/// A page of another site can add none of these, because its browser would ask the node first.
fn is_of_gateway(name: &HeaderName) -> bool {
    let text = name.as_str();
    text.starts_with("x-forwarded-")
        || text.starts_with("x-ratelimit-")
        || text == "x-real-ip"
        || name == header::FORWARDED
        || name == TOKEN
}

fn has_foreign_host(headers: &HeaderMap) -> bool {
    let Some(sent) = text(headers, header::HOST) else { return false };
    let name = match sent.strip_prefix('[') {
        Some(rest) => rest.split_once(']').map_or(rest, |(address, _)| address),
        None => sent.split_once(':').map_or(sent, |(name, _)| name.trim_end_matches('.')),
    };
    let address = name.parse::<IpAddr>().ok();
    let last_label = name.rsplit_once('.').map_or(name, |(_, label)| label);
    if address.is_some_and(|it| it.is_loopback()) || last_label.eq_ignore_ascii_case("localhost") {
        return false;
    }
    // Any site can own a name with a dot, and its scripts can change their `User-Agent`.
    if address.is_none() && name.contains('.') {
        return true;
    }
    // Programs send such names as that of an upstream. But `0.0.0.0` and the host's own name lead to
    // loopback too, and a browser marks no request to them as cross-site.
    text(headers, header::USER_AGENT).is_some_and(|agent| agent.starts_with("Mozilla/"))
}

fn authority(headers: &HeaderMap) -> Option<Authority> {
    text(headers, header::HOST)?.parse().ok()
}

fn text(headers: &HeaderMap, name: HeaderName) -> Option<&str> {
    headers.get(name)?.to_str().ok()
}
