//! The listener for metrics and probes.

use super::*;

#[test]
fn it_offers_nothing_else_even_to_an_operator_and_survives_a_restart() {
    let (mut node, _) = start("");
    let mut monitor = HttpConnection::tcp(node.address("metrics")).expect("a connection");
    assert!(monitor.get("/metrics").text().contains("rlnode_errors_total"));
    node.restart();
    let mut newcomer = HttpConnection::tcp(node.address("metrics")).expect("a connection");
    assert_eq!(newcomer.get("/livez").status, 200);

    let admin = token("admin");
    let paths = node.connection().get("/v1/openapi.json").json()["paths"].take();
    let mut served = Vec::new();
    for (path, methods) in paths.as_object().expect("paths") {
        for method in methods.as_object().expect("methods").keys() {
            let target = path.replace(['{', '}'], "");
            let headers = [("Rlnode-Token", &*admin)];
            if monitor.request(&method.to_uppercase(), &target, &headers, b"").status != 404 {
                served.push(path);
            }
        }
    }
    served.sort();
    assert_eq!(served, ["/livez", "/metrics", "/readyz", "/voterz"]);
}

#[test]
fn its_metrics_need_the_right_to_read() {
    let (node, _) = start(CALLERS);
    let mut monitor = HttpConnection::over(connect(&node, "metrics", None)).expect("a connection");
    assert_eq!(["/readyz", "/metrics"].map(|it| monitor.get(it).status), [200, 401]);
    let bearer = format!("Bearer {}", token("monitor"));
    assert_eq!(monitor.request("GET", "/metrics", &[("Authorization", &bearer)], b"").status, 200);
    assert_eq!(node.metrics().errors("metrics", "forbidden"), 1);
}
