# Each alert is quiet before its fault, and fires after it.
# tests/daemon/integrations/alert_intervals.rs tries other intervals, and the events that must fire nothing.
rule_files: [rlnode.rules.yml]
evaluation_interval: 15s
tests:
  - name: a host dies after five minutes, and is forgotten ten seconds later
    interval: 15s
    input_series:
      - {series: 'up{job="rlnode", instance="a"}', values: 1x19 0x60}
      - {series: 'rlnode_cluster_members{job="rlnode", instance="b"}', values: 3x20 2x59}
      - {series: 'rlnode_cluster_reachable{job="rlnode", instance="b"}', values: 3x19 2x60}
      - {series: 'rlnode_cluster_absent_hosts{job="rlnode", instance="b"}', values: 0x19 1x60}
      - {series: 'rlnode_cluster_forgotten_total{job="rlnode", instance="b"}', values: 0x20 1x59}
    alert_rule_test:
      - {alertname: RlnodeDown, eval_time: 4m, exp_alerts: []}
      - alertname: RlnodeDown
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: critical, job: rlnode, instance: a}
            exp_annotations:
              summary: "a does not answer. Start its node."
      - {alertname: RlnodeMemberMissing, eval_time: 4m, exp_alerts: []}
      - alertname: RlnodeMemberMissing
        eval_time: 6m30s
        exp_alerts:
          - exp_labels: {severity: warning, job: rlnode}
            exp_annotations:
              summary: "A member of rlnode is missing, or was forgotten in the last 30 minutes. Run rlnode status --fleet."
      - {alertname: RlnodeHostAbsent, eval_time: 8m, exp_alerts: []}
  - name: a host of the peers is absent, and Prometheus does not know it
    interval: 15s
    input_series:
      - {series: 'rlnode_cluster_absent_hosts{job="rlnode", instance="b"}', values: 0x19 1x60}
    alert_rule_test:
      - {alertname: RlnodeHostAbsent, eval_time: 6m, exp_alerts: []}
      - alertname: RlnodeHostAbsent
        eval_time: 8m
        exp_alerts:
          - exp_labels: {severity: critical, job: rlnode}
            exp_annotations:
              summary: "A host in the peers of rlnode has no link. Run rlnode status --fleet."
  - name: a node is cut off
    interval: 1m
    input_series:
      - {series: 'rlnode_cluster_isolated{job="rlnode", instance="a"}', values: 0x4 1x5}
    alert_rule_test:
      - {alertname: RlnodeIsolated, eval_time: 4m, exp_alerts: []}
      - alertname: RlnodeIsolated
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: critical, job: rlnode, instance: a}
            exp_annotations:
              summary: "a reaches too few members. Repair its network."
  - name: a scrape meets a member that has just started
    interval: 1m
    input_series:
      - {series: 'rlnode_cluster_isolated{job="rlnode", instance="a"}', values: 0x4 1 0x2}
    alert_rule_test:
      - {alertname: RlnodeIsolated, eval_time: 5m, exp_alerts: []}
      - {alertname: RlnodeIsolated, eval_time: 6m, exp_alerts: []}
  - name: a rollout stops half way
    interval: 1m
    input_series:
      - {series: 'rlnode_build_info{job="rlnode", instance="a", version="0.2.0"}', values: 1x70}
      - {series: 'rlnode_build_info{job="rlnode", instance="b", version="0.3.0"}', values: 1x70}
      - {series: 'rlnode_config_info{job="rlnode", instance="a", hash="1"}', values: 1x70}
      - {series: 'rlnode_config_info{job="rlnode", instance="b", hash="2"}', values: 1x70}
      - {series: 'rlnode_customers_info{job="rlnode", instance="a", limit="api", digest="1"}', values: 1x70}
      - {series: 'rlnode_customers_info{job="rlnode", instance="b", limit="api", digest="2"}', values: 1x70}
      - {series: 'rlnode_customers_info{job="rlnode", instance="a", limit="same", digest="3"}', values: 1x70}
      - {series: 'rlnode_customers_info{job="rlnode", instance="b", limit="same", digest="3"}', values: 1x70}
      - {series: 'rlnode_config_in_force{job="rlnode", instance="a"}', values: 1x4 0x5}
    alert_rule_test:
      - {alertname: RlnodeVersionsDiffer, eval_time: 50m, exp_alerts: []}
      - alertname: RlnodeVersionsDiffer
        eval_time: 61m
        exp_alerts:
          - exp_labels: {severity: warning, job: rlnode}
            exp_annotations:
              summary: "The nodes of rlnode run different versions. Finish the upgrade."
      - {alertname: RlnodeFilesDiffer, eval_time: 9m, exp_alerts: []}
      - alertname: RlnodeFilesDiffer
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, job: rlnode}
            exp_annotations:
              summary: "The nodes of rlnode have different limits or lists. Run rlnode status --fleet."
      - {alertname: RlnodeCustomersDiffer, eval_time: 9m, exp_alerts: []}
      - alertname: RlnodeCustomersDiffer
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, job: rlnode, limit: api}
            exp_annotations:
              summary: "The nodes of rlnode have different customers in api. Copy the table again."
      - {alertname: RlnodeReloadFailed, eval_time: 4m, exp_alerts: []}
      - alertname: RlnodeReloadFailed
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: critical, job: rlnode, instance: a}
            exp_annotations:
              summary: "a keeps its previous limits. Run rlnode validate there."
  - name: an older version reports no opt-outs, and later one node gets other ones
    interval: 1m
    input_series:
      - {series: 'rlnode_build_info{job="rlnode", instance="a", version="0.9.0"}', values: 1x40}
      - {series: 'rlnode_build_info{job="rlnode", instance="b", version="0.10.0"}', values: 1x40}
      - {series: 'rlnode_build_info{job="rlnode", instance="c", version="0.10.0"}', values: _x20 1x20}
      - {series: 'rlnode_config_info{job="rlnode", instance="a", hash="1"}', values: 1x40}
      - {series: 'rlnode_config_info{job="rlnode", instance="b", hash="1", opt_outs="1"}', values: 1x40}
      - {series: 'rlnode_config_info{job="rlnode", instance="c", hash="1", opt_outs="2"}', values: _x20 1x20}
    alert_rule_test:
      - {alertname: RlnodeFilesDiffer, eval_time: 19m, exp_alerts: []}
      - alertname: RlnodeFilesDiffer
        eval_time: 32m
        exp_alerts:
          - exp_labels: {severity: critical, job: rlnode}
            exp_annotations:
              summary: "The nodes of rlnode have different limits or lists. Run rlnode status --fleet."
  - name: a certificate and a disk age
    interval: 1m
    input_series:
      - {series: 'rlnode_cluster_certificate_due_time_seconds{job="rlnode", instance="a"}', values: 300x10}
      - {series: 'rlnode_storage_last_success_timestamp_seconds{job="rlnode", instance="a"}', values: 0+60x5 300x5}
    alert_rule_test:
      - {alertname: RlnodeCertificateExpires, eval_time: 4m, exp_alerts: []}
      - alertname: RlnodeCertificateExpires
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: rlnode, instance: a}
            exp_annotations:
              summary: "A certificate of a expires soon. rlnode status --fleet says which, and how to renew it."
      - {alertname: RlnodeStorageBehind, eval_time: 6m, exp_alerts: []}
      - alertname: RlnodeStorageBehind
        eval_time: 9m
        exp_alerts:
          - exp_labels: {severity: critical, job: rlnode, instance: a}
            exp_annotations:
              summary: "a does not save its usage. Look at its disk."
  - name: a node is overloaded
    interval: 1m
    input_series:
      - {series: 'rlnode_full_total{job="rlnode", instance="a"}', values: 0x4 1+1x20}
      - {series: 'rlnode_memory_used_ratio{job="rlnode", instance="a"}', values: 0.7x4 0.9x20}
      - {series: 'rlnode_memory_evictable_ratio{job="rlnode", instance="a"}', values: 0.2x25}
      - {series: 'rlnode_memory_used_ratio{job="rlnode", instance="b"}', values: 0.9x25}
      - {series: 'rlnode_memory_evictable_ratio{job="rlnode", instance="b"}', values: 0.9x25}
      - {series: 'rlnode_entries{job="rlnode", instance="a"}', values: 22x25}
      - {series: 'rlnode_entries_max{job="rlnode", instance="a"}', values: 100x25}
      - {series: 'rlnode_errors_total{job="rlnode", instance="a", kind="accept"}', values: 0x4 1+1x20}
      - {series: 'rlnode_errors_total{job="rlnode", instance="a", kind="malformed"}', values: 0+1x25}
      - {series: 'rlnode_errors_total{job="rlnode", instance="a", kind="forbidden"}', values: 0+1x4 100+100x20}
      - {series: 'rlnode_rule_notices{job="rlnode", instance="a", kind="missing_attribute"}', values: 0x4 1x20}
      - {series: 'rlnode_rule_notices{job="rlnode", instance="b", kind="missing_attribute"}', values: 0x4 2x20}
      - {series: 'rlnode_rule_notices{job="rlnode", instance="b", kind="unknown_plan"}', values: 1x25}
      - {series: 'rlnode_rule_notices{job="rlnode", instance="b", kind="no_checks"}', values: 0x4 1x20}
      - {series: 'rlnode_prompt_frame_duration_seconds_bucket{job="rlnode", instance="a", le="0.0005"}', values: 0+100x10 1000x15}
      - {series: 'rlnode_prompt_frame_duration_seconds_bucket{job="rlnode", instance="a", le="0.004"}', values: 0+100x26}
      - {series: 'rlnode_prompt_frame_duration_seconds_bucket{job="rlnode", instance="a", le="+Inf"}', values: 0+100x26}
    alert_rule_test:
      - {alertname: RlnodeMemoryFull, eval_time: 4m, exp_alerts: []}
      - alertname: RlnodeMemoryFull
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: critical, job: rlnode, instance: a}
            exp_annotations:
              summary: "New keys do not fit on a. Raise max in [memory]."
      - {alertname: RlnodeMemorySoonFull, eval_time: 12m, exp_alerts: []}
      - alertname: RlnodeMemorySoonFull
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, job: rlnode, instance: a}
            exp_annotations:
              summary: "a uses over 80 % of its tables. rlnode status --fleet names the limit."
      - {alertname: RlnodeRefusesConnections, eval_time: 4m, exp_alerts: []}
      - alertname: RlnodeRefusesConnections
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: critical, job: rlnode, instance: a}
            exp_annotations:
              summary: "a refuses connections. Look at its open files and its clients."
      - {alertname: RlnodeCallersRefused, eval_time: 13m, exp_alerts: []}
      - alertname: RlnodeCallersRefused
        eval_time: 18m
        exp_alerts:
          - exp_labels: {severity: warning, job: rlnode, instance: a}
            exp_annotations:
              summary: "a refuses a client's credential, so its requests may pass unchecked. The log has its address."
      - {alertname: RlnodeAttributeMissing, eval_time: 4m, exp_alerts: []}
      - alertname: RlnodeAttributeMissing
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: warning, job: rlnode}
            exp_annotations:
              summary: "A limit of rlnode is not applied. rlnode status --fleet names the limit and the cause."
      - {alertname: RlnodeNoChecks, eval_time: 4m, exp_alerts: []}
      - alertname: RlnodeNoChecks
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: warning, job: rlnode, instance: b}
            exp_annotations:
              summary: "b gets no checks any more. Unless the host is drained, its gateway cannot reach the node, and requests pass unchecked."
      - {alertname: RlnodeSlow, eval_time: 11m, exp_alerts: []}
      - alertname: RlnodeSlow
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: warning, job: rlnode, instance: a}
            exp_annotations:
              summary: "a takes over 1 ms for 1 % of its frames. Look at its CPU."
  - name: one node is overloaded from the fifth to the tenth minute, and another has a burst
    interval: 15s
    input_series:
      - {series: 'rlnode_overloaded_seconds_total{job="rlnode", instance="a"}', values: 0x19 0+15x20 300x20}
      - {series: 'rlnode_overloaded_seconds_total{job="rlnode", instance="b"}', values: 0x20 10x40}
    alert_rule_test:
      - {alertname: RlnodeOverloaded, eval_time: 5m, exp_alerts: []}
      - alertname: RlnodeOverloaded
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: critical, job: rlnode, instance: a}
            exp_annotations:
              summary: "a answers checks late or drops them, so requests may pass unchecked. Give it more CPU or fewer checks. rlnode status names the symptom."
      - {alertname: RlnodeOverloaded, eval_time: 13m, exp_alerts: []}
  - name: a cluster is too lenient and too strict
    interval: 1m
    input_series:
      - {series: 'rlnode_cluster_debt_units{job="rlnode", instance="a", limit="api"}', values: 10x4 200x70}
      - {series: 'rlnode_cluster_ceiling_units{job="rlnode", instance="a", limit="api"}', values: 175x75}
      - {series: 'rlnode_cluster_share_denied_total{job="rlnode", instance="a", limit="api"}', values: 0+6x75}
      - {series: 'rlnode_decisions_total{job="rlnode", instance="a", limit="api", outcome="denied"}', values: 0+10x75}
      - {series: 'rlnode_cluster_peer_round_trip_seconds{job="rlnode", instance="a", peer="b"}', values: 0.08x75}
      - {series: 'rlnode_short_wait_denials_total{job="rlnode", instance="a", door="udp"}', values: 0+1x75}
    alert_rule_test:
      - {alertname: RlnodeAboveCeiling, eval_time: 4m, exp_alerts: []}
      - alertname: RlnodeAboveCeiling
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: rlnode, instance: a, limit: api}
            exp_annotations:
              summary: "api has admitted more than its ceiling, which assumes that no peer is skipped (wait_for_late_peers). See Too lenient in the page on metrics."
      - {alertname: RlnodeRefusesForShare, eval_time: 20m, exp_alerts: []}
      - alertname: RlnodeRefusesForShare
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: warning, job: rlnode, instance: a, limit: api}
            exp_annotations:
              summary: "api denies checks although it has units. See Too strict in the page on metrics."
      - {alertname: RlnodePeerFar, eval_time: 50m, exp_alerts: []}
      - alertname: RlnodePeerFar
        eval_time: 65m
        exp_alerts:
          - exp_labels: {severity: warning, job: rlnode, instance: a}
            exp_annotations:
              summary: "The callers of a cannot wait for its peers. Let them opt in to the longer wait."

  - name: the voters die after five minutes, and start anew without their folders
    interval: 15s
    input_series:
      - {series: 'rlnode_exact_isolated{job="rlnode", instance="a"}', values: 0x19 1x40 0x20}
      - {series: 'rlnode_exact_voter_up{job="rlnode", instance="a", voter="b"}', values: 1x19 0x40 1x20}
      - {series: 'rlnode_exact_group_start_timestamp_seconds{job="rlnode", instance="a"}', values: 100x19 _x41 900x20}
    alert_rule_test:
      - {alertname: RlnodeNoLeader, eval_time: 4m, exp_alerts: []}
      - alertname: RlnodeNoLeader
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: critical, job: rlnode, instance: a}
            exp_annotations:
              summary: "The exact limits of a have no leader. Start the voters, or repair their network."
      - {alertname: RlnodeVoterDown, eval_time: 9m, exp_alerts: []}
      - alertname: RlnodeVoterDown
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, job: rlnode, voter: b}
            exp_annotations:
              summary: "b does not vote. rlnode status says why."
      - {alertname: RlnodeNewVoterGroup, eval_time: 14m, exp_alerts: []}
      - alertname: RlnodeNewVoterGroup
        eval_time: 17m
        exp_alerts:
          - exp_labels: {severity: warning, job: rlnode}
            exp_annotations:
              summary: "The voters have lost their folders, so all exact limits have fresh budgets."

  - name: the voters' table grows by a percent each minute
    interval: 1m
    input_series:
      - {series: 'rlnode_exact_table_percent{job="rlnode", instance="a"}', values: 45+1x20}
    alert_rule_test:
      - {alertname: RlnodeVoterTableFilling, eval_time: 9m, exp_alerts: []}
      - alertname: RlnodeVoterTableFilling
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, job: rlnode}
            exp_annotations:
              summary: "The voters' table is 56 % full, and denies new keys at 75 %. Raise max in [memory] on the voters."
  - name: one member of a busy fleet stalls, and finds the others late
    interval: 1m
    input_series:
      - {series: 'rlnode_cluster_reachable{job="rlnode", instance="a"}', values: 3x20}
      - {series: 'rlnode_cluster_reachable{job="rlnode", instance="b"}', values: 3x20}
      - {series: 'rlnode_cluster_reachable{job="rlnode", instance="c"}', values: 3x20}
      - {series: 'rlnode_cluster_peer_late_percent{job="rlnode", instance="a", peer="b"}', values: 15x20}
      - {series: 'rlnode_cluster_peer_late_percent{job="rlnode", instance="a", peer="c"}', values: 20x9 55x10}
      - {series: 'rlnode_cluster_peer_late_percent{job="rlnode", instance="b", peer="a"}', values: 15x20}
      - {series: 'rlnode_cluster_peer_late_percent{job="rlnode", instance="b", peer="c"}', values: 20x9 55x10}
      - {series: 'rlnode_cluster_peer_late_percent{job="rlnode", instance="c", peer="a"}', values: 20x9 55x10}
      - {series: 'rlnode_cluster_peer_late_percent{job="rlnode", instance="c", peer="b"}', values: 20x9 55x10}
    alert_rule_test:
      - {alertname: RlnodeMemberLate, eval_time: 9m, exp_alerts: []}
      - alertname: RlnodeMemberLate
        eval_time: 17m
        exp_alerts:
          - exp_labels: {severity: warning, job: rlnode, peer: c}
            exp_annotations:
              summary: "c is often late. Check its CPU quota, steal time, swap and packet loss. In a pair, check both hosts."
  - name: one member of a pair stalls
    interval: 1m
    input_series:
      - {series: 'rlnode_cluster_reachable{job="rlnode", instance="a"}', values: 2x20}
      - {series: 'rlnode_cluster_reachable{job="rlnode", instance="b"}', values: 2x20}
      - {series: 'rlnode_cluster_peer_late_percent{job="rlnode", instance="a", peer="b"}', values: 2x9 30x10}
      - {series: 'rlnode_cluster_peer_late_percent{job="rlnode", instance="b", peer="a"}', values: 3x20}
    alert_rule_test:
      - {alertname: RlnodeMemberLate, eval_time: 9m, exp_alerts: []}
      - alertname: RlnodeMemberLate
        eval_time: 17m
        exp_alerts:
          - exp_labels: {severity: warning, job: rlnode, peer: b}
            exp_annotations:
              summary: "b is often late. Check its CPU quota, steal time, swap and packet loss. In a pair, check both hosts."
  - name: one replication thread grows busy, and later a peer falls behind
    interval: 1m
    input_series:
      - {series: 'rlnode_cluster_busy_ratio{job="rlnode", instance="a"}', values: 0.5x9 0.8x30}
      - {series: 'rlnode_cluster_behind_seconds{job="rlnode", instance="b"}', values: 0x24 3x15}
    alert_rule_test:
      - {alertname: RlnodeReplicationSaturated, eval_time: 9m, exp_alerts: []}
      - alertname: RlnodeReplicationSaturated
        eval_time: 22m
        exp_alerts:
          - exp_labels: {severity: warning, job: rlnode, instance: a}
            exp_annotations:
              summary: "The replication of a is near or beyond its ceiling. Run rlnode status --fleet."
      - alertname: RlnodeReplicationSaturated
        eval_time: 37m
        exp_alerts:
          - exp_labels: {severity: warning, job: rlnode, instance: a}
            exp_annotations:
              summary: "The replication of a is near or beyond its ceiling. Run rlnode status --fleet."
          - exp_labels: {severity: warning, job: rlnode, instance: b}
            exp_annotations:
              summary: "The replication of b is near or beyond its ceiling. Run rlnode status --fleet."
  - name: a distant member begins to cause denials
    interval: 1m
    input_series:
      - {series: 'rlnode_cluster_peer_distant{job="rlnode", instance="a", peer="b"}', values: 0x20}
      - {series: 'rlnode_cluster_peer_distant{job="rlnode", instance="a", peer="c"}', values: 1x20}
      - {series: 'rlnode_cluster_peer_distant{job="rlnode", instance="b", peer="a"}', values: 0x20}
      - {series: 'rlnode_cluster_peer_distant{job="rlnode", instance="b", peer="c"}', values: 1x20}
      - {series: 'rlnode_cluster_peer_distant{job="rlnode", instance="c", peer="a"}', values: 1x20}
      - {series: 'rlnode_cluster_peer_distant{job="rlnode", instance="c", peer="b"}', values: 1x20}
      - {series: 'rlnode_short_wait_denials_total{job="rlnode", instance="a"}', values: 0x9 1+1x10}
    alert_rule_test:
      - {alertname: RlnodeMemberDistant, eval_time: 9m, exp_alerts: []}
      - alertname: RlnodeMemberDistant
        eval_time: 17m
        exp_alerts:
          - exp_labels: {severity: warning, job: rlnode, peer: c}
            exp_annotations:
              summary: "c is too far from its region for the default wait. Check its route, or let callers opt in to the longer wait."
  - name: a link breaks
    interval: 1m
    input_series:
      - {series: 'rlnode_cluster_indirect_nodes{job="rlnode", instance="a"}', values: 0x9 1x10}
    alert_rule_test:
      - {alertname: RlnodeLinkBroken, eval_time: 9m, exp_alerts: []}
      - alertname: RlnodeLinkBroken
        eval_time: 17m
        exp_alerts:
          - exp_labels: {severity: critical, job: rlnode, instance: a}
            exp_annotations:
              summary: "a has no link to a node that its peers reach, so a burst can pass at both. Check the firewall, the routes and advertise."
  - name: a partition has too many keys
    interval: 1m
    input_series:
      - {series: 'rlnode_cluster_untracked_total{job="rlnode", instance="a"}', values: 0x9 1+9x10}
    alert_rule_test:
      - {alertname: RlnodeUsageUntracked, eval_time: 9m, exp_alerts: []}
      - alertname: RlnodeUsageUntracked
        eval_time: 17m
        exp_alerts:
          - exp_labels: {severity: warning, job: rlnode, instance: a}
            exp_annotations:
              summary: "Some keys of a may get the whole limit in each group. End the partition, or raise max in [memory]."
  - name: 2 % of the frames wait for the leader on one node, and for the CPU on another
    interval: 1m
    input_series:
      - {series: 'rlnode_frame_duration_seconds_bucket{job="rlnode", instance="a", le="0.0005"}', values: 0+98x20}
      - {series: 'rlnode_frame_duration_seconds_bucket{job="rlnode", instance="a", le="0.004"}', values: 0+100x20}
      - {series: 'rlnode_frame_duration_seconds_bucket{job="rlnode", instance="a", le="+Inf"}', values: 0+100x20}
      - {series: 'rlnode_prompt_frame_duration_seconds_bucket{job="rlnode", instance="a", le="0.0005"}', values: 0+98x20}
      - {series: 'rlnode_prompt_frame_duration_seconds_bucket{job="rlnode", instance="a", le="0.004"}', values: 0+98x20}
      - {series: 'rlnode_prompt_frame_duration_seconds_bucket{job="rlnode", instance="a", le="+Inf"}', values: 0+98x20}
      - {series: 'rlnode_frame_duration_seconds_bucket{job="rlnode", instance="b", le="0.0005"}', values: 0+98x20}
      - {series: 'rlnode_frame_duration_seconds_bucket{job="rlnode", instance="b", le="0.004"}', values: 0+100x20}
      - {series: 'rlnode_frame_duration_seconds_bucket{job="rlnode", instance="b", le="+Inf"}', values: 0+100x20}
      - {series: 'rlnode_prompt_frame_duration_seconds_bucket{job="rlnode", instance="b", le="0.0005"}', values: 0+98x20}
      - {series: 'rlnode_prompt_frame_duration_seconds_bucket{job="rlnode", instance="b", le="0.004"}', values: 0+100x20}
      - {series: 'rlnode_prompt_frame_duration_seconds_bucket{job="rlnode", instance="b", le="+Inf"}', values: 0+100x20}
    alert_rule_test:
      - alertname: RlnodeSlow
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: rlnode, instance: b}
            exp_annotations:
              summary: "b takes over 1 ms for 1 % of its frames. Look at its CPU."
  - name: the few denials of a limit are all for share
    interval: 1m
    input_series:
      - {series: 'rlnode_cluster_share_denied_total{job="rlnode", instance="a", limit="api"}', values: 0+1x45}
      - {series: 'rlnode_decisions_total{job="rlnode", instance="a", limit="api", outcome="denied"}', values: 0+1x45}
    alert_rule_test:
      - {alertname: RlnodeRefusesForShare, eval_time: 40m, exp_alerts: []}
  - name: the certificate of one node's listeners ages, and another node has none
    interval: 1m
    input_series:
      - {series: 'rlnode_listener_certificate_end_time_seconds{job="rlnode", instance="a"}', values: 86400x10}
      - {series: 'rlnode_listener_certificate_due_time_seconds{job="rlnode", instance="a"}', values: 300x10}
      - {series: 'rlnode_listener_certificate_due_time_seconds{job="rlnode", instance="b"}', values: 0x10}
      - {series: 'rlnode_listener_certificate_end_time_seconds{job="rlnode", instance="b"}', values: 0x10}
    alert_rule_test:
      - {alertname: RlnodeCertificateExpires, eval_time: 4m, exp_alerts: []}
      - alertname: RlnodeCertificateExpires
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: rlnode, instance: a}
            exp_annotations:
              summary: "A certificate of a expires soon. rlnode status --fleet says which, and how to renew it."
