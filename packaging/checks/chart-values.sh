#!/usr/bin/env bash
# What the chart renders, and which values it refuses.
# shellcheck source=packaging/checks/helm.sh
source "${BASH_SOURCE[0]%/*}/helm.sh"

# Expects the name $1 and the selector's name $2 for the release $3 of the chart $4, with further options.
is_named() {
    helm template "${@:3}" | to_json | jq -e --arg name "$1" --arg app "$2" --arg release "$3" '
        (map(.metadata.name) | sort) == [$name, $name, $name, $name + "-peers"]
        and ([.[].spec.selector // empty | .matchLabels // .] | unique)
            == [{"app.kubernetes.io/name": $app, "app.kubernetes.io/instance": $release}]
        and all(.. | .labels? // empty | .[]; test("^[A-Za-z0-9]([A-Za-z0-9._-]{0,61}[A-Za-z0-9])?$"))' >/dev/null
}

# Writes the chart `parent`, which has ours under the alias $1.
write_parent() {
    mkdir -p parent/charts
    cp "$chart" parent/charts
    jq -n --arg alias "$1" '{apiVersion: "v2", name: "shop", version: "1.0.0",
        dependencies: [{name: "rlnode", version: "*", $alias}]}' >parent/Chart.yaml
    jq -n --arg alias "$1" '{global: {imageRegistry: "other"},
        ($alias): {image: {repository: "rlnode"}, cluster: {expect: 3}}}' >parent/values.yaml
}

notes() { helm install rlnode "$chart" --dry-run=client --set "$VALUES" "$@" | sed -n '/^NOTES:/,$p'; }

claim "helm lint passes, the manifests match the schemas of Kubernetes, and bad values are refused"
helm lint --strict --set "$VALUES" "$chart" >lint.log
render 100/day --set listeners.udp=true,priorityClassName=high,nodeSelector.a=b,podLabels.a=b \
    --set 'tolerations[0].operator=Exists,imagePullSecrets[0].name=pull' \
    --set cluster.secret.name=secret,storage.hostPath=/usage,storage.chownImage=busybox
validate
render 100/day
validate
prints 'set cluster.expect' helm template "$chart" --set image.repository=rlnode
prints 'wait_for_late_peers = true' template --set cluster.waitForLatePeers=true
prints 'lisseners' helm template "$chart" --set "$VALUES,lisseners.udp=true"
prints 'needs the ipFamily IPv4' template --set listeners.udp=true,ipFamily=IPv6
prints 'set cluster.secret.name' template --set cluster.tlsSecretType=kubernetes.io/tls
prints 'hostPath' template --set storage.hostPath=/
prints 'remove that table' template --set 'storage.hostPath=/usage,config=[storage]'
prints 'turns the storage off' template --set 'storage.hostPath=/usage,config=storage = false'

claim "names and selectors that were valid in earlier charts stay the same"
long=$(printf 'a%.0s' {1..53})
is_named rlnode rlnode rlnode "$chart" --set "$VALUES"
is_named my-rlnode-2 rlnode my-rlnode-2 "$chart" --set "$VALUES"
is_named edge-rlnode rlnode edge "$chart" --set "$VALUES"
is_named "$long-rln" rlnode "$long" "$chart" --set "$VALUES"
is_named 1st-rlnode rlnode 1st "$chart" --set "$VALUES" --kube-version 1.36.0
write_parent rateLimiter
is_named "$long-rat" rateLimiter "$long" parent

claim "every release, alias and override gives valid names"
is_named shop-ratelimiter rateLimiter shop parent
write_parent "_rate_$long$long"
is_named "shop--rate-${long:7}" "rate_$long${long:49}" shop parent
is_named shop-v1-2-rlnode rlnode shop.v1.2 "$chart" --set "$VALUES"
is_named edge-limits limits edge "$chart" --set "$VALUES,nameOverride=limits"
is_named no true edge "$chart" --set "$VALUES,fullnameOverride=No" --set-string nameOverride=true
is_named "${long}aa" rlnode edge "$chart" --set "$VALUES,fullnameOverride=${long}aa--b"
prints 'set fullnameOverride' helm template 1st "$chart" --set "$VALUES" --kube-version 1.35.0

claim "the user's labels and annotations replace the chart's, except in the selector"
render 100/day --set-json 'podLabels={"app.kubernetes.io/version": "", "app.kubernetes.io/name": "rlnode"}' \
    --set podAnnotations.checksum/startup-config=mine
holds '.metadata | .labels["app.kubernetes.io/version"] == "" and .annotations["checksum/startup-config"] == "mine"'
prints 'selects the pods' template --set-json 'podLabels={"app.kubernetes.io/instance": "other"}'

claim "a memory limit that is not above the cap is refused, and one without room for the tail gets a warning"
prints 'raise the limit to 2624Mi' template --set memory.max=2GiB
for limit in 256Mi 0.25Gi 268M 268435k 2.6e8 268435456 268435456000m; do
    prints 'does not fit' template --set "resources.limits.memory=$limit"
done
prints 'does not fit' template --set-json resources.limits.memory=268435456
for values in resources=null resources.limits=null resources.limits.memory={1.5Gi,1G,4e9,1Pi} memory.max=256MiB; do
    notes --set "$values" >notes.txt
    prints '^0$' grep -c WARNING notes.txt
done
prints 'may need 1344Mi' notes --set memory.max=1GiB,resources.limits.memory=1088Mi
prints 'may need 382Mi' notes --set memory.max=266MB,resources.limits.memory=266Mi

claim "the node chooses when isolated hosts take over, and an empty value still means never"
template >default.yaml
prints '^0$' grep -c forget_isolated_after default.yaml
prints 'forget_isolated_after = .*never' template --set-string cluster.forgetIsolatedAfter=
prints 'forget_isolated_after = .*2m' template --set cluster.forgetIsolatedAfter=2m

claim "on OpenShift, the pod asks for nothing that restricted-v2 forbids"
openshift=(--api-versions security.openshift.io/v1)
render 100/day "${openshift[@]}" --set openshift=false
holds '.spec.securityContext | .runAsUser == 65532 and .fsGroup == 65532'
render 100/day "${openshift[@]}" --set cluster.secret.name=secret,listeners.udp=true
holds '[.. | objects | keys[]] | all(test("^(runAsUser|fsGroup|seLinuxOptions|privileged|add|host.*)$") | not)'
holds 'all(.spec.volumes[]; .configMap // .secret // .emptyDir)'
holds '.spec.securityContext.seccompProfile.type == "RuntimeDefault"'
holds 'all(.spec.containers[].securityContext; .allowPrivilegeEscalation == false and .capabilities.drop == ["ALL"])'
prints 'forbids storage.hostPath' template "${openshift[@]}" --set storage.hostPath=/usage

claim "a tier has a service for all hosts, one with its ready members, a budget and spread pods"
render 100/day --set tier.members=5,cluster.expect=null,priority=1000000
validate
rendered DaemonSet 'length == 0'
rendered Deployment '.[0].spec | .replicas == 5 and .strategy.rollingUpdate == {maxSurge: 1, maxUnavailable: 0}'
rendered Service 'INDEX(.metadata.name) | .rlnode.spec.internalTrafficPolicy == "Cluster"
    and (.["rlnode-tier"].spec | .clusterIP == "None" and .publishNotReadyAddresses == null)'
rendered PodDisruptionBudget '.[0].spec.maxUnavailable == 1'
rendered PriorityClass '.[0] | .metadata.name == "rlnode.edge.1000000" and .value == 1000000'
holds '.spec | .priorityClassName == "rlnode.edge.1000000" and (.topologySpreadConstraints | length) == 2'
grep -qx 'expect = 5' rlnode/cluster.toml
render 100/day --set tier.members=3,storage.hostPath=/usage
rendered Deployment '.[0].spec | .strategy.rollingUpdate.maxSurge == 0 and .template.spec.affinity.podAntiAffinity'
prints '2 or more' template --set tier.members=1
prints 'set it to 2' template --set tier.members=2
prints 'remove one of them' template --set priority=1,priorityClassName=high
prints 'no priority' notes

claim "the sockets stay private, and no emptyDir keeps the cluster autoscaler from removing a member's host"
render 100/day --set tier.members=3
grep -qx 'unix_mode = 0o600' rlnode/cluster.toml
holds '[.spec.volumes[] | select(.emptyDir and .emptyDir.medium != "Memory").name]
    == (.metadata.annotations["cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes"] | split(","))'

claim "a file that no pod has is refused, unless the image may have it"
for line in 'customers = "a.csv"' "  customers='/etc/rlnode-files/tab/a.csv'" 'token_file = "a"' 'admin = { token_file = "a" }'; do
    prints 'set files.NAME' template --set-literal "config=$line" --set files.tables.configMap.name=a
done
for line in '# customers = "a.csv"' 'token_file = "../rlnode-tls/token"' 'attributes = { customers = "a" }'; do
    template --set-literal "config=$line" >/dev/null
done
prints 'WARNING: config names /data/a.csv' notes --set-literal 'config=customers = "/data/a.csv"'

claim "values that would stop the nodes or lock someone out are refused"
while read -r values message; do prints "$message" template --set "$values"; done <<'END'
callers.a=false set access.anonymous
callers.a.rights={check} has no credential
callers.a.token.name=a,callers.a.rights={write} rights
callers.a.certificate=a set tls.clientCa.name
callers.a.certificate=a.crt,tls.secret=a,tls.clientCa.name=a callers.a.certificate
tls.clientCa.name=a set tls.secret
tls.secret=rlnode-tls another authority
callers.a.token.name=a,listeners.udp=true access.openUdp
config=[[caller]] remove it from config
config=[admin],admin.token.name=a remove that table
networkPolicy.enabled=true set networkPolicy.clients
networkPolicy.enabled=true,networkPolicy.clients[0].podSelector.matchLabels.a=b,podMonitor.enabled=true set networkPolicy.monitors
podMonitor.enabled=true,callers.a.token.name=a set podMonitor.caller
podMonitor.enabled=true,callers.a.token.name=a,podMonitor.caller=a cannot read
END

claim "the manual's policies open each port only to those who need it"
{ example 'callers' && example 'policies'; } >secure.yaml
render 100/day --values secure.yaml --set podMonitor.enabled=false,listeners.tcp=true,listeners.spoe=true,exact.voters=3,exact.storageSize=2Gi
validate
rendered NetworkPolicy 'def names: .podSelector | .matchExpressions[0].values // [.matchLabels["app.kubernetes.io/name"]];
    [.[].spec | [names] + (.ingress[] | [(.from[] | .namespaceSelector.matchLabels[]? // names), [.ports[].port]])] | sort == [
        [["rlnode"], "shop", [7443, 7442, 6380, 8443, 7444]],
        [["rlnode", "rlnode-voter"], "monitoring", [7443]],
        [["rlnode", "rlnode-voter"], ["rlnode", "rlnode-voter"], [7401]]]'

claim "with a listener for the metrics, monitors and probes use only that"
render 100/day --values secure.yaml --set podMonitor.enabled=false,listeners.metrics=true
validate
rendered NetworkPolicy '[.[].spec.ingress[1].ports[]?.port] == [7445]'
rendered DaemonSet '.[0].spec.template.spec.containers[0].readinessProbe.httpGet.port == "https-metrics"'
