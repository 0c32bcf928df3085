//! The parts that `rlnode bench --save` wrote on two members, and the release's report on them.
//!
//! What was sent and answered must count as it did. A better judge may find other checks honest, so
//! the verdict and the other fields need only keep their types.

use serde_json::{Value, json};
use testkit::run_in;

use super::Release;
use crate::pattern::{faults, shape_of};

#[test]
fn released_parts_of_a_load_test_are_merged_and_counted_as_they_were() {
    Release::for_each(|release| {
        let mut promises = release.promises("pipelines that merge the saved parts of a load test");
        let ended =
            run_in(&release.path("bench"), &["bench", "--merge", "a.json", "b.json", "--json"]);
        let found: Value =
            serde_json::from_str(&ended.stdout).unwrap_or_else(|_| panic!("{ended:?}"));
        let report = release.json("bench/report.json");

        let code = ["holds", "fails", "inconclusive"].iter().position(|it| found["verdict"] == *it);
        promises
            .check("the exit code follows the verdict", &faults(&json!(code), &json!(ended.code)));
        let mut shape = shape_of(&report);
        shape["limits"] = list(&report["limits"]).map(shape_of).collect();
        promises.check("the report has its fields", &faults(&shape, &found));
        promises.check("the report has its counts", &faults(&counts(&report), &counts(&found)));
        promises.assert_kept();
    });
}

fn counts(report: &Value) -> Value {
    let of_limit = |limit: &Value| {
        let mut counts = pick(limit, &["name", "unit", "burst", "shadow", "checks", "overshoot"]);
        counts["promised"] = pick(&limit["promised"], &["members", "price"]);
        counts["keys_above"] = pick(&limit["keys_above"], &["keys", "asked", "admitted"]);
        // The judge finds a block only by the recorded waits of the denials.
        counts["has_blocks"] = (limit["lockout"]["checks"].as_u64() > Some(0)).into();
        for field in ["admitted", "denied"] {
            let steps = list(&limit["timeline"]).map(|it| it[field].as_u64().expect("a count"));
            counts[field] = steps.sum::<u64>().into();
        }
        counts
    };
    json!({
        "cluster": report["cluster"],
        "run": pick(&report["run"], &["started_unix_ms", "length_ms", "checks", "unanswered", "split", "waited_percent"]),
        "stall_ms_max": report["run"]["stall_ms_max"].as_u64().unwrap_or(0),
        "limits": list(&report["limits"]).map(of_limit).collect::<Value>(),
    })
}

/// Leaves out the fields that a release does not have yet.
fn pick(object: &Value, fields: &[&str]) -> Value {
    fields.iter().filter_map(|field| Some((*field, object.get(field)?.clone()))).collect()
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().expect("a list").iter()
}
