#!/usr/bin/env bash
# The Helm chart. The two parts with real nodes mostly wait, so they run side by side, each in its own network.
set -euo pipefail
checks=${BASH_SOURCE[0]%/*}

bash "$checks/chart-values.sh"
bash "$checks/chart-upgrade.sh"
bash "$checks/chart-gateways.sh"

status=0
output=$(mktemp)
unshare --mount --net bash "$checks/chart-tier.sh" &>"$output" &
bash "$checks/chart-hosts.sh" || status=$?
wait $! || status=$?
cat "$output"
exit $status
