#!/usr/bin/env bash
# The Helm chart. This script plays the kubelet and the cluster's DNS: it runs the image with the
# rendered arguments, variables and volumes, each pod in a network namespace of its own.
manual=$PWD/docs/operate/kubernetes.md
released=$PWD/tests/compatibility/packages/chart-values.yaml
# shellcheck source=packaging/checks/lib.sh
source "${BASH_SOURCE[0]%/*}/lib.sh"

readonly VALUES=image.repository=rlnode,cluster.expect=3,listeners.redis=true,listeners.envoy=true
# The oldest release that Chart.yaml allows, and the newest that the validator knows.
readonly KUBERNETES_VERSIONS=(1.30 1.37)
declare -A pids

# Converts YAML documents to a JSON array. It refuses a key that occurs twice, as strict parsers do.
to_json() {
    "$TOOLS/venv/bin/python" -c '
import json, sys, yaml
class Strict(yaml.SafeLoader):
    def construct_mapping(self, node, deep=False):
        mapping = super().construct_mapping(node, deep)
        assert len(mapping) == len(node.value), f"a key occurs twice {node.start_mark}"
        return mapping
json.dump([*yaml.load_all(sys.stdin, Strict)], sys.stdout)'
}

template() { helm template rlnode "$chart" --namespace edge --set "$VALUES" "$@"; }

# Renders the chart with the limit $1 and further options, as YAML and JSON.
render() {
    printf 'unmatched = "deny"\n[[limit]]\nname = "per-key"\nrate = "%s"\n%s\n' "$1" "${LIMIT_LINE:-}" >limits.toml
    template --set-file config=limits.toml "${@:2}" >all.yaml
    to_json <all.yaml >all.json
    jq '.[] | select(.kind == "DaemonSet").spec.template' all.json >pod.json
    mkdir -p config
    jq -r 'map(select(.kind == "ConfigMap")) | min_by(.metadata.name).data["cluster.toml"]' all.json >config/cluster.toml
    project config
}

validate() {
    local version
    for version in "${KUBERNETES_VERSIONS[@]}"; do
        "$TOOLS/venv/bin/kubernetes-validate" --strict --kubernetes-version "$version" all.yaml >>validate.log
    done
}

container() { jq -r ".spec.containers[0] | $1" pod.json; }

holds() { jq -e "$@" pod.json >/dev/null; }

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

# Updates the volume $1 from the folder of that name as the kubelet does: it swaps the link `..data`.
project() {
    local volume=volumes/$1 version=..$EPOCHREALTIME file mode
    mode=$(jq --arg name "$1" '.spec.volumes[] | select(.name == $name) | .secret.defaultMode // 420' pod.json)
    mkdir -p "$volume/$version"
    install -m "$(printf %o "$mode")" -g "$(jq '.spec.securityContext.fsGroup // 0' pod.json)" "$1"/* "$volume/$version"
    ln -s "$version" "$volume/..data_tmp"
    mv -T "$volume/..data_tmp" "$volume/..data"
    for file in "$1"/*; do ln -sf "..data/${file##*/}" "$volume"; done
}

new_authority() {
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -subj "/CN=issuer $EPOCHREALTIME" \
        -keyout issuer.key -out issuer.crt 2>>openssl.log
}

# Plays cert-manager: fills the volume `tls` as the manual's Certificate asks. The command prints the key.
issue() {
    local extensions
    mapfile -t extensions < <(jq -r '.[0].spec | "-subj", "/CN=\(.commonName)",
        "-addext", "subjectAltName=URI:\(.uris[0])",
        "-addext", "extendedKeyUsage=" + ([.usages[] | select(endswith(" auth")) | sub(" auth"; "Auth")] | join(","))' \
        certificate.json)
    rm -rf tls && mkdir tls
    "$@" >tls/tls.key
    openssl req -x509 -key tls/tls.key -CA issuer.crt -CAkey issuer.key -days 365 "${extensions[@]}" \
        -addext basicConstraints=critical,CA:FALSE -addext keyUsage=critical,digitalSignature -out tls/tls.crt
    cp issuer.crt tls/ca.crt
    project tls
}

ec_key() { openssl ecparam -genkey -noout -name "$1"; }

# Prepares the folder of the host $1 as the kubelet and the init container do, and prints its path.
host_folder() {
    local folder command
    folder=host-$1$(jq -r '.spec.volumes[].hostPath.path // empty' pod.json)
    if holds 'any(.spec.volumes[]; .hostPath.type == "DirectoryOrCreate")'; then mkdir -p "$folder"; fi
    mapfile -t command < <(jq -r --arg folder "$folder" '.spec.initContainers[]? | .volumeMounts[0].mountPath as $path
        | (.securityContext | "--reuid=\(.runAsUser)", "--bounding-set=-all,+\(.capabilities.add[0] | ascii_downcase)"),
          (.command[] | sub($path; $folder))' pod.json)
    ((${#command[@]} == 0)) || setpriv "${command[@]}"
    echo "$folder"
}

# Becomes the program in the pod $1, with the user and the groups that the pod got at its start.
exec_pod() {
    local words
    mapfile -t words <"$1.command"
    exec env "${words[@]}" "${@:2}"
}

# Starts pod number $1, which has the address 192.0.2.$1. The last digit is its host. $2 is its name.
start_pod() {
    local root=pod-$1 name kind path arguments
    ip netns add "$root"
    ip link add "$root" master pods up type veth peer eth0 netns "$root"
    printf '%s\n' "address add 192.0.2.$1/24 dev eth0" "link set eth0 up" "link set lo up" | ip -n "$root" -batch -
    mkdir "$root"
    mount --bind -o ro image "$root"
    while read -r name kind path; do
        mkdir -p "image$path"
        case $kind in
        emptyDir) mount -t tmpfs tmpfs "$root$path" ;;
        persistentVolumeClaim) mount --bind "claim-${1: -1}" "$root$path" ;;
        hostPath) mount --bind "$(host_folder "${1: -1}")" "$root$path" ;;
        *) mount --bind -o ro "volumes/$name" "$root$path" ;;
        esac
    done < <(jq -r '.spec | .volumes[] as $volume | .containers[0].volumeMounts[] | select(.name == $volume.name)
        | "\(.name) \($volume | del(.name) | keys[0]) \(.mountPath)"' pod.json)
    jq -r --slurpfile image image.json --arg chroot "$(command -v chroot)" --arg root "$root" '
        .spec | .securityContext + .containers[0].securityContext | $image[0].Env[], $chroot,
        "--userspec=\(.runAsUser):\(.runAsGroup)", "--groups=\(.fsGroup // "")", $root, $image[0].Entrypoint[0]' \
        pod.json >"$root.command"
    mapfile -t arguments < <(container '.args[]')
    local -A fields=([metadata.name]=${2:-$root} [status.podIP]=192.0.2.$1)
    name=${fields[$(container '.env[] | select(.name == "RLNODE_NODE").valueFrom.fieldRef.fieldPath')]}
    RLNODE_NODE=$name ip netns exec "$root" bash -c 'exec_pod "$@"' - "$root" "${arguments[@]}" 2>"$root.log" &
    pids[$1]=$!
}

stop_pods() {
    local pod
    for pod; do kill "${pids[$pod]}"; done
    for pod; do wait "${pids[$pod]}"; done
}

# Gives the pod the user that OpenShift would choose, and the `fsGroup` $1.
admit() {
    jq --argjson group "$1" '.spec.securityContext += {runAsUser: 1000680000, fsGroup: $group}' pod.json >admitted.json
    mv admitted.json pod.json
}

# Makes the headless services resolve to the given pods.
publish() {
    local name pod
    for name in $(jq -r '.[] | select(.spec.clusterIP == "None").metadata | "\(.name).\(.namespace)"' all.json); do
        for pod; do echo "192.0.2.$pod $name.svc.cluster.local"; done
    done >records
    kill -HUP "$(</run/dns.pid)"
}

probe() { curl -fs -m 1 -o /dev/null "http://192.0.2.$1:7480$(container ".$2Probe.httpGet.path")"; }

# Runs a command as `kubectl exec` would.
in_pod() { ip netns exec "pod-$1" bash -c 'exec_pod "$@"' - "pod-$1" "${@:2}"; }

all_print() {
    local pod
    for pod in $1; do eventually prints "$2" in_pod "$pod" "${@:3}"; done
}

export -f exec_pod
chart=$(package '*.tgz')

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

claim "the values of an earlier chart render the same pods, as after \`helm upgrade --reuse-values\`"
cp pod.json before.json
render 100/day --set nameOverride=null,fullnameOverride=null,openshift=null,storage=null \
    --set cluster.secret=null,cluster.tlsSecretType=null,exact=null
cmp before.json pod.json

claim "every released value is accepted, and has the default that it had"
for values in "$VALUES" cluster.secret.name=secret,storage.hostPath=/usage,exact.voters=3,exact.storageSize=2Gi; do
    template --set "$values" >default.yaml
    template --set "$values" --values "$released" | cmp default.yaml -
done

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

render 100/day
unpack_image
# Every container runtime provides these files.
mkdir image/dev && cp -a /dev/{null,random,urandom} image/dev
printf 'nameserver 192.0.2.254\nsearch edge.svc.cluster.local svc.cluster.local\noptions ndots:5\n' >image/etc/resolv.conf
chroot image /usr/bin/rlnode cert init --dir /ca >/dev/null
chroot image /usr/bin/rlnode cert issue --dir /ca --node '*' >/dev/null
mkdir tls && mv image/ca/{ca.pem,fleet.pem,fleet.key} tls && rm -r image/ca
project tls
ip link add pods up type bridge
ip address add 192.0.2.254/24 dev pods
touch records
dnsmasq --conf-file=/dev/null --no-resolv --no-hosts --local=/#/ --addn-hosts="$work/records" --pid-file=/run/dns.pid

claim "pods that start before DNS lists them keep to a third of the limit, and then form one cluster"
for pod in 1 2 3; do start_pod $pod; done
for pod in 1 2 3; do eventually probe $pod readiness; done
probe 1 liveness
prints '^denied' in_pod 1 check / alice --cost 40
prints '^allowed' in_pod 1 check / alice --cost 30
publish 1 2 3
all_print '1 2 3' 'ready, synced.*reaches 3 of 3' status
all_print '1 2 3' ' 70 of 100 left' check / alice --op peek

claim "a changed limit leaves the pod template alone, and applies without a restart"
cp pod.json before.json
render 200/day
cmp before.json pod.json
all_print '1 2 3' ' 170 of 200 left' check / alice --op peek

claim "a changed listener replaces the pods; each new one has the usage once it is ready, although DNS lags"
render 200/day --set listeners.udp=true
prints differ cmp before.json pod.json
for pod in 1 2 3; do
    start_pod $((pod + 3))
    eventually probe $((pod + 3)) readiness
    prints ' 170 of 200 left' in_pod $((pod + 3)) check / alice --op peek
    publish $(seq $pod $((pod + 3)))
    stop_pods $pod
done
all_print '4 5 6' 'ready, synced.*reaches 3 of 3' status
prints '^allowed.* 169 of 200 left' chroot image /usr/bin/rlnode check / alice --addr udp://192.0.2.4:7400
stop_pods 4 5 6

claim "under OpenShift's user, with or without an fsGroup, pods read the manual's cert-manager secret"
cert_manager=(--set "cluster.tlsSecretType=kubernetes.io/tls,cluster.secret.name=rlnode-secret,cluster.expect=2")
sed -n '/^apiVersion: cert-manager.io/,/^  issuerRef/p' "$manual" | to_json >certificate.json
mkdir cluster-secret
(cd cluster-secret && grep '^printf .*RLNODE SECRET' "$manual" | bash)
new_authority
publish 11 12
for pod_group in 11:1000680000 12:null; do
    render 100/day "${cert_manager[@]}" --set openshift=true
    admit "${pod_group#*:}"
    project cluster-secret
    issue ec_key prime256v1
    start_pod "${pod_group%:*}"
    eventually probe "${pod_group%:*}" liveness
done
all_print '11 12' 'ready, synced.*reaches 2 of 2' status
prints '^allowed' in_pod 11 check / alice --cost 30

claim "a new pod joins with each kind of key, although the others have not reloaded"
pod=13
for key in 'ec_key secp384r1' 'openssl genrsa -traditional 2048' 'openssl genrsa 4096' \
    'openssl genpkey -algorithm ed25519' 'openssl genpkey -algorithm ec -pkeyopt ec_paramgen_curve:P-256'; do
    # shellcheck disable=SC2086 # The words are a command.
    issue $key
    publish $(seq 11 $pod)
    start_pod $pod
    all_print $pod ' 70 of 100 left' check / alice --op peek
    pod=$((pod + 1))
done
stop_pods 13 14 15 16 17

claim "with a new authority, a new pod joins once the others have reloaded"
new_authority
issue ec_key prime256v1
publish 11 12 18
start_pod 18
eventually prints 'authority' in_pod 18 status
prints 'starting' in_pod 18 status
for pod in 11 12; do in_pod $pod reload >>reload.log; done
all_print '11 12 18' 'ready, synced.*reaches 3 of 3' status
all_print '11 12 18' ' 70 of 100 left' check / alice --op peek
stop_pods 11 12 18

claim "with storage, a host has one pod at a time, because a second one could not lock the folder"
render 100/day "${cert_manager[@]}" --set storage.hostPath=/usage,storage.chownImage=busybox
jq -e '.[].spec.updateStrategy.rollingUpdate // empty | .maxSurge == 0 and .maxUnavailable == 1' all.json >/dev/null
project tls
project cluster-secret
publish 21 22
for pod in 21 22; do start_pod $pod; done
all_print '21 22' 'ready, synced.*reaches 2 of 2' status
prints '^allowed' in_pod 21 check / alice --cost 30
start_pod 31
eventually prints 'another process uses' cat pod-31.log

claim "a pod under a new name takes over the folder of one that stopped, or was killed"
stop_pods 21
publish 22 41
start_pod 41
all_print 41 'ready, synced.*reaches 2 of 2' status
kill -KILL "${pids[41]}"
wait "${pids[41]}" 2>/dev/null || true
publish 22 51
start_pod 51
# The killed pod would stay a member for a minute, like a dead host.
eventually in_pod 22 node forget pod-41
all_print 51 ' 70 of 100 left' check / alice --op peek

claim "the usage survives a stop of all pods and a new key, in folders that need no init container any more"
stop_pods 22 51
render 100/day "${cert_manager[@]}" --set storage.hostPath=/usage
holds '.spec.initContainers == null and any(.spec.volumes[]; .hostPath.type == "Directory")'
issue ec_key prime256v1
publish 61 62
for pod in 61 62; do start_pod $pod; done
all_print '61 62' 'ready, synced.*reaches 2 of 2' status
all_print '61 62' ' 70 of 100 left' check / alice --op peek

stop_pods 61 62

claim "voters need persistent storage, and an exact limit needs voters"
prints 'set exact.storageSize' template --set exact.voters=3
prints 'needs voters' template --set 'config=exact = true'
prints 'cannot be voters' template --set 'config=[exact]'

claim "a pod asks the voters, whose volumes keep an exact limit's usage when all pods stop"
LIMIT_LINE='exact = true' render 100/day "${cert_manager[@]}" \
    --set cluster.expect=1,listeners.udp=true,exact.voters=3,exact.storageSize=2Gi
validate
mv pod.json daemon.json
jq '.[] | select(.kind == "StatefulSet").spec | .template.spec.volumes += [.volumeClaimTemplates[].metadata
    | {name, persistentVolumeClaim: {}}] | .template' all.json |
    sed 's/"name": "config"/"name": "voter-config"/' >voter.json
mkdir voter-config
jq -r --slurpfile pod voter.json '.[] | select(.kind == "ConfigMap" and .metadata.name == $pod[0].spec.volumes[0].configMap.name)
    | .data["cluster.toml"]' all.json >voter-config/cluster.toml
cp voter.json pod.json
project voter-config
install -d -g 65532 -m 2770 claim-{0,1,2}
for round in 7 8; do
    publish "$round"{0,1,2,3}
    cp voter.json pod.json
    for voter in 0 1 2; do start_pod "$round$voter" "rlnode-voter-$voter"; done
    cp daemon.json pod.json
    start_pod "${round}3"
    all_print "${round}3" 'reaches 4 of 4' status
    all_print "${round}3" " $((100 - 30 * (round - 7))) of 100 left" check / alice --op peek
    eventually prints '(leader)' in_pod "${round}3" status
    in_pod "${round}3" check / alice --op debit --cost 30 >debit.log
    all_print "${round}0" " $((70 - 30 * (round - 7))) of 100 left" check / alice --op peek
    stop_pods "$round"{0,1,2,3}
done
