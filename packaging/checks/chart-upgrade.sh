#!/usr/bin/env bash
# Upgrades from a released chart, and from a release that runs.
# shellcheck source=packaging/checks/helm.sh
source "${BASH_SOURCE[0]%/*}/helm.sh"

readonly VOTERS=exact.voters=3,exact.storageSize=2Gi,exact.storageClass=fast
readonly NEW_VALUES=tls.secret=server,callers.shop.token.name=shop,listeners.tcp=true,priority=1000
released=$repository/tests/contract/packages

# Prints the fields of the rendered resources that Kubernetes refuses to change.
immutable_fields() {
    jq -cS 'sort_by(.kind, .metadata.name)[] | {kind, name: .metadata.name} + (
        if .kind == "Service" then .spec | {clusterIP, ipFamilies}
        elif .kind | IN("DaemonSet", "Deployment") then .spec | {selector}
        elif .kind == "StatefulSet" then .spec | del(.replicas, .template, .updateStrategy, .minReadySeconds)
        else empty end)' all.json
}

# Makes the rendered resources the running release, with three pods each: $1 updated and $2 ready.
# A copy of the chart then finds them in a file instead of the API server.
run_release() {
    if [[ ! -d copy ]]; then
        mkdir copy
        tar -xf "$chart" -C copy --strip-components 1
        sed -i '/^{{- lookup /c {{- (first .).Files.Get "live.json" | fromJson | dig (print (index . 2) "/" (last .)) dict | toJson -}}' \
            copy/templates/_upgrade.tpl
        chart=$work/copy
    fi
    jq --argjson updated "$1" --argjson ready "$2" 'map(.status =
        if .kind == "DaemonSet" then {currentNumberScheduled: 3, updatedNumberScheduled: $updated}
        else {replicas: 3, updatedReplicas: $updated, readyReplicas: $ready} end)
        | (.[] | select(.kind == "StatefulSet").spec.updateStrategy) //= {type: "RollingUpdate", rollingUpdate: {partition: 0}}
        | INDEX("\(.kind)/\(.metadata.name)")' all.json >copy/live.json
}

claim "the values of an earlier chart render the same pods, as after \`helm upgrade --reuse-values\`"
render 100/day
cp pod.json before.json
render 100/day --set nameOverride=null,fullnameOverride=null,openshift=null,storage=null \
    --set cluster.secret=null,cluster.tlsSecretType=null,exact=null,listeners.tcp=null,priority=null \
    --set files=null,tier=null,tls=null,callers=null,access=null,admin=null,networkPolicy=null,podMonitor=null
cmp before.json pod.json

claim "a caller or a volume that is \`false\` is gone"
render 100/day --set 'access.anonymous={check}'
cp pod.json without.json
render 100/day --set 'access.anonymous={check},callers.shop=false,files.tables=false'
cmp without.json pod.json

claim "every released value is accepted, and has the default that it had"
for values in "$VALUES" "cluster.secret.name=secret,storage.hostPath=/usage,exact.voters=3,exact.storageSize=2Gi" \
    tier.members=3,tls.secret=server,tls.clientCa.name=ca,admin.token.name=admin,podMonitor.enabled=true; do
    template --set "$values" >default.yaml
    template --set "$values" --values "$released/chart-values.yaml" | cmp default.yaml -
done

claim "the immutable fields are those of release 0.3.0, also with the newer values"
for values in "$VALUES" "$NEW_VALUES,exact.updateStrategy=OnDelete"; do
    render 100/day --set "$VOTERS,$values"
    immutable_fields | diff "$released/chart-immutable.jsonl" -
done

claim "a file that the running pods could not use gets another ConfigMap"
for values in listeners.{udp,tcp}=true tls.secret=a {callers.a,admin}.token.name=a files.a.configMap.name=a \
    'access.anonymous={check}' storage.hostPath=/a cluster.secret.name=a; do
    prints 'name: "rlnode-[0-9a-f]{8}"' template --set "$values" --show-only templates/configmap.yaml
done

claim "the old pods keep their file until an upgrade finds them replaced"
render 100/day --set "$VOTERS"
cp rlnode/cluster.toml before.toml
for updated in 3 1; do
    run_release $updated 3
    render 200/day --set "$VOTERS,$NEW_VALUES"
    rendered ConfigMap 'length == 4'
    cmp before.toml rlnode/cluster.toml
done
run_release 3 3
render 200/day --set "$VOTERS,$NEW_VALUES"
rendered ConfigMap 'length == 2'

claim "other volumes for the voters, and a move to a tier that would lose the usage, are refused"
render 100/day --set "$VOTERS"
run_release 3 3
for values in exact.storageSize=4Gi exact.storageClass=; do
    prints 'cannot change the volumes' template --set "$VOTERS,$values"
done
template --set "$VOTERS,exact.storageSize=2048Mi" >/dev/null
prints 'annotate daemonset/rlnode' template --set "$VOTERS,tier.members=3"

claim "with a bare majority of voters, the limits can change, but no rollout starts"
run_release 3 2
prints 'only 2 of 3 voters' template --set "$VOTERS,log=debug"
render 200/day --set "$VOTERS"
prints 'cascade=orphan' template --set "$VOTERS,exact.updateStrategy=OnDelete"
echo '{}' >copy/live.json
render 200/day --set "$VOTERS,log=debug,exact.updateStrategy=OnDelete"
run_release 0 2
template --set "$VOTERS,log=warn,exact.updateStrategy=OnDelete" >/dev/null
prints 'only 2 of 3 voters' template --set "$VOTERS,log=debug"
run_release 0 0
template --set "$VOTERS,log=warn" >/dev/null
