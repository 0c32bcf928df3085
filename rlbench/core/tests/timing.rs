//! Runs the program briefly. The figures of an unoptimised build mean nothing, so no test judges them.

use std::process::{Command, Output};

use serde_json::Value;

fn run(arguments: &str) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_rlbench-core"));
    command.args(arguments.split(' ')).output().expect("the program starts")
}

#[test]
fn a_case_compares_its_variants_and_its_goal_sets_the_exit_status() {
    let output = run("core 1k --threads 1 --rounds 1 --json");
    let errors = String::from_utf8_lossy(&output.stderr);
    let report: Value = serde_json::from_slice(&output.stdout).expect(&errors);
    let variants = report["cases"][0]["variants"].as_array().unwrap();
    assert_eq!(variants.len(), 6);
    assert!(variants.iter().all(|it| it["ratios"]["governor-string"].as_f64().unwrap() > 0.0));
    let [goal] = report["goals"].as_array().unwrap().as_slice() else { panic!("{report:#}") };
    assert_eq!(output.status.code(), Some(i32::from(goal["is_met"] == false)));
}
