//! Joins a cluster, decides one request, and leaves.

#![expect(clippy::print_stdout, reason = "the example prints its result")]

use member::limiter::{Limit, Plan, Rate, Request, StoreConfig, Unmatched};
use member::{Clock, Member, Settings, tls::TlsFiles};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    // The other members, such as `edge-1:7401`.
    let peers = std::env::args().skip(1);
    let tls = TlsFiles::in_folder("certs", "fleet");
    let settings = Settings::new("rlnode", "app-1", "0.0.0.0:0".parse()?, peers, tls);
    let limits = vec![Limit::new("per-key", Rate::per_minute(100).into())];
    let plan = Plan::compile(limits, Unmatched::Allow)?;
    // The cluster's secret replaces these zeros.
    let member = Member::start(settings, plan, StoreConfig::new(64 << 20, [0; 16]), Clock::SYSTEM)?;
    member.ready().await;

    let verdict = member.decide(&Request::check(b"GET /", b"alice"))?.verdict;
    println!("allowed: {}, remaining: {:?}", verdict.allowed, verdict.remaining);
    member.leave().await;
    Ok(())
}
