//! Programs that export the status of their member to their own monitoring.

use member::CutOff;
use member::limiter::{Op, Operation, Request, Subject};
use testkit::members::{MemberFleet, now_ns, until};

use crate::promise::Promises;

/// What users lose if it fails.
const LOSS: &str = "programs that read the status of their member";

#[tokio::test]
async fn a_program_of_0_4_0_reads_the_counters_that_no_report_shows() {
    let _promise = Promises::new(LOSS);
    let fleet = MemberFleet::new(&["a", "b"]);
    let members = fleet.start_all().await;
    let ban = Operation::Ban { subject: Subject::Key("mallory".into()), for_ns: None };
    members[0].operate(now_ns(), &ban).await.expect("a ban");
    until("`a` sends the ban", || members[0].status().cluster.counts.commands_sent > 0_u64).await;
    until("`b` gets it", || members[1].status().cluster.counts.commands_received > 0_u64).await;

    // The log keeps a batch only briefly, so `a` spends until `b` has been seen with one.
    let debit = Request::check(b"", b"alice").with_op(Op::Debit);
    until("`b` logs a batch", || {
        members[0].decide(&debit).expect("it has started");
        members[1].status().cluster.log_bytes > 0_u64
    })
    .await;

    let status = members[1].status_now().await;
    assert!(status.cluster.counts.resyncs_received > 0_u64);
    assert!(!status.cluster.peers[0].owed, "`b` has spent nothing");
}

#[tokio::test]
async fn a_program_of_0_5_0_reads_what_needs_attention() {
    let _promise = Promises::new(LOSS);
    let fleet = MemberFleet::new(&["a"]);
    let status = fleet.start_all().await[0].status_now().await;
    let advice = |it: &CutOff| -> [String; 2] { [it.problem.clone(), it.remedy.clone()] };
    assert_eq!(status.cut_off.as_ref().map(advice), None);
    assert!(status.certificate_expiry.due_s < status.certificate_expiry.unix_s);
    assert_eq!(status.cluster.shares.passed_late, 0_u64);
}

#[tokio::test]
async fn a_program_of_0_6_0_reads_the_load_of_replication() {
    let _promise = Promises::new(LOSS);
    let fleet = MemberFleet::new(&["a"]);
    let status = fleet.start_all().await[0].status_now().await;
    let _depend_on_the_machine: [u64; 2] = [status.busy_percent, status.cluster.behind_ms];
    assert_eq!(status.cluster.fetching, Vec::<String>::new());
    assert_eq!(status.cluster.counts.deltas_expired, 0_u64);
    assert_eq!(status.transport.retried, 0_u64);
}

#[tokio::test]
async fn a_program_of_0_7_0_reads_whether_the_cluster_is_saturated() {
    let _promise = Promises::new(LOSS);
    let fleet = MemberFleet::new(&["a"]);
    let status = fleet.start_all().await[0].status_now().await;
    let _depends_on_the_machine: bool = status.cluster.is_saturated;
}
