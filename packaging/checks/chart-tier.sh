#!/usr/bin/env bash
# The manual's tier, credentials, table of customers and sidecar, with real nodes.
# shellcheck source=packaging/checks/kubelet.sh
source "${BASH_SOURCE[0]%/*}/kubelet.sh"

# The manual's commands call these two. A secret becomes a folder.
rlnode() { image/usr/bin/rlnode "$@"; }
kubectl() {
    local word
    [[ ${*:3:3} == 'create secret generic' ]]
    mkdir -p "secrets/$6"
    for word in "${@:7}"; do [[ $word == --from-file ]] || cat "${word#*=}" >"secrets/$6/${word%%=*}"; done
}

# Fills the volume `access` from the secrets that the pod names.
project_secrets() {
    local entry path
    mkdir -p access
    while read -r entry path; do cp "secrets/$entry" "access/$path"; done \
        < <(jq -r '.spec.volumes[].projected.sources[]?.secret | .name + (.items[] | "/\(.key) \(.path)")' pod.json)
    project access
}

token() { cat "secrets/$1-token/token"; }

# Expects the status $1 from the pod $2 for the path $3 over TLS, with further options for curl.
answers() {
    prints "^$1\$" curl -s -m 5 -o /dev/null -w '%{http_code}' --cacert authority/access-ca.crt \
        --resolve "rlnode.edge:7443:192.0.2.$2" "https://rlnode.edge:7443$3" "${@:4}"
}

# Replaces the pods $1 and $1 + 1 by the next two, as the Deployment does.
roll() {
    local pod
    for pod in $1 $(($1 + 1)); do
        in_pod "$pod" reload >>reload.log
        start_pod $((pod + 2))
        eventually probe $((pod + 2)) readiness
        prints ' 70 of 100 left' in_pod $((pod + 2)) check / alice --op peek
        publish $((pod + 1)) $((pod + 2))
        stop_pods "$pod"
    done
}

for name in 'tier' 'callers' 'policies' 'customers'; do
    example "$name"
done >manual.yaml
eval "$(example 'secrets' | sed 's/\.rlnode/.edge/g')" >secrets.log
rlnode cert caller --dir access --name billing >>secrets.log
mv access authority
tier=(--set "tier.members=2,cluster.expect=null")
check=(/v1/check --json '{"endpoint": "/", "key": "carol"}')
refund=(/v1/check --json '{"endpoint": "/", "key": "carol", "op": "refund"}')

claim "the members of a tier form one cluster"
template "${tier[@]}" --set-literal config=$'[[limit]]\nname = "api"\nrate = "100/day"' | apply
publish 101 102
for pod in 101 102; do start_pod $pod; done
all_print '101 102' 'ready, synced.*reaches 2 of 2' status
prints '^allowed' in_pod 101 check / alice --cost 30

claim "a rollout adds TLS, callers and a table, and keeps the usage, the old pods' file and the old clients"
cp pod-101/etc/rlnode/cluster.toml before.toml
template --values manual.yaml "${tier[@]}" --set 'tls.keepPlain=true,access.anonymous={check,refund,read}' | apply
cmp before.toml pod-101/etc/rlnode/cluster.toml
project_secrets
mkdir customers
printf 'key,rate\nbob,500/day\n' >customers/customers.csv
project customers
roll 101
prints '^allowed.* of 500 left' rlnode check / bob --addr http://192.0.2.103:7480
answers 200 103 "${check[@]}" --oauth2-bearer "$(token shop)"

claim "after the next rollout, the pods have only the service's ports with TLS, and each caller only its rights"
template --values manual.yaml "${tier[@]}" | apply
roll 103
probe 105 liveness
in_pod 105 validate /etc/rlnode/cluster.toml &>>validate.log
jq '.[] | select(.metadata.name == "rlnode-tier").spec.ports[].port' all.json | sort >ports
ip netns exec pod-105 ss -Hltn | grep -oP '0\.0\.0\.0:\K\d+' | sort | diff ports -
while read -r port; do
    openssl s_client -connect "192.0.2.105:$port" -CAfile authority/access-ca.crt \
        -verify_hostname rlnode-tier.edge -verify_return_error </dev/null &>>openssl.log
done <ports
answers 401 105 "${check[@]}"
answers 200 105 "${check[@]}" --oauth2-bearer "$(token shop)"
answers 403 105 /metrics --oauth2-bearer "$(token shop)"
answers 200 105 "${refund[@]}" --cert authority/caller-billing.crt --key authority/caller-billing.key
answers 200 105 /v1/reload -X POST --oauth2-bearer "$(token admin)"

claim "a scrape as the PodMonitor describes it gets the metrics"
read -r port url authority credential < <(jq -r '.[].spec.podMetricsEndpoints[]? | [.port, "\(.scheme)://\(.tlsConfig.serverName)\(.path)",
    (.tlsConfig.ca.secret, .authorization.credentials | "secrets/\(.name)/\(.key)")] | join(" ")' all.json)
prints rlnode_build_info curl -sS -m 5 "$url" --cacert "$authority" --oauth2-bearer "$(<"$credential")" \
    --connect-to "::192.0.2.105:$(container ".ports[] | select(.name == \"$port\").containerPort")"

claim "a new token, new rights and a new table apply without a restart"
old_token=$(token shop)
openssl rand -hex 32 >secrets/shop-token/token
project_secrets
eventually answers 200 105 "${check[@]}" --oauth2-bearer "$(token shop)"
answers 401 105 "${check[@]}" --oauth2-bearer "$old_token"
cp pod.json before.json
template --values manual.yaml "${tier[@]}" --set 'callers.shop.rights={check,read}' | apply
cmp before.json pod.json
printf 'key,rate\nbob,900/day\n' >customers/customers.csv
project customers
eventually answers 200 105 /metrics --oauth2-bearer "$(token shop)"
all_print 105 ' of 900 left' check / bob --op peek

claim "the files for UDP next to callers, for voters and for IPv6 are valid"
for values in listeners.udp=true,access.openUdp=true,exact.voters=3,exact.storageSize=2Gi ipFamily=IPv6; do
    template --values manual.yaml --set "$values" | to_json >other.json
    while read -r file; do
        jq -r . <<<"$file" >pod-105/var/lib/rlnode/other.toml
        RLNODE_NODE=192.0.2.105 in_pod 105 validate /var/lib/rlnode/other.toml &>>validate.log
    done < <(jq '.[].data["cluster.toml"] // empty' other.json)
done
stop_pods 105 106

claim "sidecars share the usage, and take checks from their application's user, but not from other pods"
example 'sidecar' | apply
validate
socket=$(container '.env[] | select(.name == "RLNODE_ADDR").value')
jq '.spec.containers = .spec.initContainers' pod.json >sidecar.json
mv sidecar.json pod.json
project tls
publish 111 112
for pod in 111 112; do start_pod $pod; done
for pod in 111 112; do eventually probe $pod startup; done
prints '^allowed' chroot --userspec=1000:1000 --groups="$(jq .spec.securityContext.fsGroup pod.json)" pod-111 \
    /usr/bin/rlnode check / alice --cost 30 --addr "$socket"
all_print 112 ' 70 of 100 left' check / alice --op peek
prints 'HTTP/1.1 401' curl -si -m 5 "http://192.0.2.111:7480${check[0]}" "${check[@]:1}"
stop_pods 111 112
