# Alerts for rlnode. They expect one scrape job per cluster, whose name starts with `rlnode`.
# They work with scrape and evaluation intervals from 15 s to a minute. One scrape can thus stand for a
# whole minute, so an alert that a single scrape must not fire waits at least that long.
# docs/reference/problems.md lists them. To test them: promtool test rules rlnode.test.yml
groups:
  - name: rlnode-fleet
    rules:
      - alert: RlnodeDown
        expr: up{job=~"rlnode.*"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer. Start its node."
      # By default a member is forgotten after ten seconds, so usually only the counter shows it. A node
      # that starts misses its peers for a moment, so most nodes must agree. One that has left is not missing.
      - alert: RlnodeMemberMissing
        expr: >
          avg by (job) (rlnode_cluster_members > bool rlnode_cluster_reachable) > 0.5
          or max by (job) (increase(rlnode_cluster_forgotten_total[30m])) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A member of {{ $labels.job }} is missing, or was forgotten in the last 30 minutes. Run rlnode status --fleet."
      # A host that is down or isolated has its own alert.
      - alert: RlnodeHostAbsent
        expr: >
          max by (job) (rlnode_cluster_absent_hosts) > 0
          unless on (job) (up == 0 or rlnode_cluster_isolated == 1)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "A host in the peers of {{ $labels.job }} has no link. Run rlnode status --fleet."
      # A member is isolated for a moment as it starts, so a single scrape means nothing.
      - alert: RlnodeIsolated
        expr: rlnode_cluster_isolated == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} reaches too few members. Repair its network."
      - alert: RlnodeLinkBroken
        expr: rlnode_cluster_indirect_nodes > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no link to a node that its peers reach, so a burst can pass at both. Check the firewall, the routes and advertise."
      # A stalled node finds all its peers late, and so does every node of a busy fleet. Most observers
      # must therefore find the member much worse than their best peer. A pair has none to compare with.
      - alert: RlnodeMemberLate
        expr: >
          avg by (job, peer) (
            rlnode_cluster_peer_late_percent >= bool on (job, instance) group_left ()
            (10 + 2 * min by (job, instance) (rlnode_cluster_peer_late_percent)
              * on (job, instance) (rlnode_cluster_reachable > bool 2))
          ) > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.peer }} is often late. Check its CPU quota, steal time, swap and packet loss. In a pair, check both hosts."
      - alert: RlnodeMemberDistant
        expr: >
          avg by (job, peer) (rlnode_cluster_peer_distant) > 0.5
          and on (job) sum by (job) (rate(rlnode_short_wait_denials_total[10m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.peer }} is too far from its region for the default wait. Check its route, or let callers opt in to the longer wait."
      - alert: RlnodeReplicationSaturated
        expr: avg_over_time(rlnode_cluster_busy_ratio[5m]) > 0.7 or avg_over_time(rlnode_cluster_behind_seconds[5m]) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The replication of {{ $labels.instance }} is near or beyond its ceiling. Run rlnode status --fleet."
      - alert: RlnodeVersionsDiffer
        expr: count by (job) (count by (job, version) (rlnode_build_info)) > 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The nodes of {{ $labels.job }} run different versions. Finish the upgrade."
      # Only nodes of one version can compare their opt-outs, such as `overdraft = 0`.
      - alert: RlnodeFilesDiffer
        expr: >
          count by (job) (count by (job, hash) (rlnode_config_info)) > 1
          or max by (job) (count by (job, version) (count by (job, version, opt_outs) (
            rlnode_config_info * on (job, instance) group_left (version) rlnode_build_info
          ))) > 1
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "The nodes of {{ $labels.job }} have different limits or lists. Run rlnode status --fleet."
      - alert: RlnodeCustomersDiffer
        expr: count by (job, limit) (count by (job, limit, digest) (rlnode_customers_info)) > 1
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "The nodes of {{ $labels.job }} have different customers in {{ $labels.limit }}. Copy the table again."

  - name: rlnode-node
    rules:
      - alert: RlnodeReloadFailed
        expr: rlnode_config_in_force == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} keeps its previous limits. Run rlnode validate there."
      - alert: RlnodeCertificateExpires
        expr: >
          rlnode_cluster_certificate_due_time_seconds < time()
          or (rlnode_listener_certificate_due_time_seconds > 0) < time()
        labels: {severity: warning}
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires soon. rlnode status --fleet says which, and how to renew it."
      - alert: RlnodeStorageBehind
        expr: time() - rlnode_storage_last_success_timestamp_seconds > 120
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not save its usage. Look at its disk."
      - alert: RlnodeMemoryFull
        expr: rate(rlnode_full_total[5m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "New keys do not fit on {{ $labels.instance }}. Raise max in [memory]."
      - alert: RlnodeMemorySoonFull
        expr: rlnode_memory_used_ratio > 0.8 unless rlnode_memory_evictable_ratio > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses over 80 % of its tables. rlnode status --fleet names the limit."
      - alert: RlnodeRefusesConnections
        expr: sum by (job, instance) (rate(rlnode_errors_total{kind=~"accept|connection_limit"}[5m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses connections. Look at its open files and its clients."
      # No short burst reaches 30 seconds. Unlike rate(), this does not extrapolate from two scrapes.
      - alert: RlnodeOverloaded
        expr: rlnode_overloaded_seconds_total - min_over_time(rlnode_overloaded_seconds_total[3m]) >= 30
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} answers checks late or drops them, so requests may pass unchecked. Give it more CPU or fewer checks. rlnode status names the symptom."
      - alert: RlnodeCallersRefused
        expr: sum by (job, instance) (rate(rlnode_errors_total{kind=~"forbidden|handshake"}[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses a client's credential, so its requests may pass unchecked. The log has its address."
      - alert: RlnodeAttributeMissing
        expr: max by (job) (rlnode_rule_notices{kind=~"missing_attribute|no_slots|not_enforced"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A limit of {{ $labels.job }} is not applied. rlnode status --fleet names the limit and the cause."
      # The node notices a minute without checks, unless it has restarted meanwhile. The second
      # condition covers that case.
      - alert: RlnodeNoChecks
        expr: >
          max by (job, instance) (rlnode_rule_notices{kind="no_checks"}) > 0
          or (
            sum by (job, instance) (rate(rlnode_checks_total{outcome=~"allowed|denied"}[2m])) == 0
            and sum by (job, instance) (increase(rlnode_checks_total{outcome=~"allowed|denied"}[1h])) > 60
            and on (job) sum by (job) (rate(rlnode_checks_total{outcome=~"allowed|denied"}[2m])) > 1
          )
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} gets no checks any more. Unless the host is drained, its gateway cannot reach the node, and requests pass unchecked."
      - alert: RlnodeSlow
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(rlnode_prompt_frame_duration_seconds_bucket[5m]))) > 0.001
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} takes over 1 ms for 1 % of its frames. Look at its CPU."

  - name: rlnode-accuracy
    rules:
      # The ceiling falls when a member leaves, but the debt is a maximum since the start.
      - alert: RlnodeAboveCeiling
        expr: >
          rlnode_cluster_debt_units / max_over_time(rlnode_cluster_ceiling_units[20m]) > 1
          and delta(rlnode_cluster_debt_units[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.limit }} has admitted more than its ceiling, which assumes that no peer is skipped (wait_for_late_peers). See Too lenient in the page on metrics."
      - alert: RlnodeUsageUntracked
        expr: rate(rlnode_cluster_untracked_total[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Some keys of {{ $labels.instance }} may get the whole limit in each group. End the partition, or raise max in [memory]."
      # The floor is 20 such denials in ten minutes.
      - alert: RlnodeRefusesForShare
        expr: >
          (sum by (job, instance, limit) (rate(rlnode_cluster_share_denied_total[10m])) > 20 / 600)
          / sum by (job, instance, limit) (rate(rlnode_decisions_total{outcome="denied"}[10m])) > 0.5
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.limit }} denies checks although it has units. See Too strict in the page on metrics."
      - alert: RlnodePeerFar
        expr: >
          max by (job, instance) (rlnode_cluster_peer_round_trip_seconds) > 0.004
          and sum by (job, instance) (rate(rlnode_short_wait_denials_total[10m])) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The callers of {{ $labels.instance }} cannot wait for its peers. Let them opt in to the longer wait."

  - name: rlnode-exact
    rules:
      # A partitioned host has its own alert, also after it has forgotten all its peers.
      - alert: RlnodeNoLeader
        expr: >
          rlnode_exact_isolated == 1 unless on (job, instance) (
            rlnode_cluster_isolated == 1 or (rlnode_cluster_members == 1 and rlnode_cluster_absent_hosts > 0)
          )
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The exact limits of {{ $labels.instance }} have no leader. Start the voters, or repair their network."
      - alert: RlnodeVoterDown
        expr: max by (job, voter) (rlnode_exact_voter_up) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.voter }} does not vote. rlnode status says why."
      - alert: RlnodeNewVoterGroup
        expr: max by (job) (changes(rlnode_exact_group_start_timestamp_seconds[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "The voters have lost their folders, so all exact limits have fresh budgets."
      - alert: RlnodeVoterTableFilling
        expr: max by (job) (rlnode_exact_table_percent) >= 50
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The voters' table is {{ $value }} % full, and denies new keys at 75 %. Raise max in [memory] on the voters."
