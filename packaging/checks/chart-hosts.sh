#!/usr/bin/env bash
# The pods of the DaemonSet and the voters, with real nodes.
# shellcheck source=packaging/checks/kubelet.sh
source "${BASH_SOURCE[0]%/*}/kubelet.sh"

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

# Gives the pod the user that OpenShift would choose, and the `fsGroup` $1.
admit() {
    jq --argjson group "$1" '.spec.securityContext += {runAsUser: 1000680000, fsGroup: $group}' pod.json >admitted.json
    mv admitted.json pod.json
}

claim "pods that start before DNS lists them keep to a third of the limit, and then form one cluster"
for pod in 1 2 3; do start_pod $pod; done
for pod in 1 2 3; do eventually probe $pod readiness; done
probe 1 liveness
prints '^denied' in_pod 1 check / alice --cost 40
prints '^allowed' in_pod 1 check / alice --cost 30
publish 1 2 3
all_print '1 2 3' 'ready, synced.*reaches 3 of 3' status
all_print '1 2 3' ' 70 of 100 left' check / alice --op peek

claim "each pod stores its usage, although its root and its configuration are read-only"
all_print '1 2 3' 'storage [1-9][^*]*$' status
test -s pod-1/var/lib/rlnode/usage/.gitignore

claim "a changed limit leaves the pod template alone, and applies without a restart"
cp pod.json before.json
render 200/day
cmp before.json pod.json
all_print '1 2 3' ' 170 of 200 left' check / alice --op peek

claim "a changed listener replaces the pods; each new one has the usage once it is ready, although DNS lags"
render 200/day --set listeners.udp=true
prints differ cmp before.json pod.json
# The new file would be invalid here, where the name of the node is no address.
in_pod 1 reload >>reload.log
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
example 'certificate' | to_json >certificate.json
mkdir cluster-secret
(cd cluster-secret && example 'cluster-secret' | grep '^printf ' | bash)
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

claim "a new pod joins with each kind of key"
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

claim "with a new authority, a new pod joins, because the others notice the files"
new_authority
issue ec_key prime256v1
publish 11 12 18
start_pod 18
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
    | {name, persistentVolumeClaim: {}}] | .template' all.json >voter.json
install -d -g 65532 -m 2770 claim-{0,1,2}
for round in 7 8; do
    publish "$round"{0,1,2,3}
    cp voter.json pod.json
    for voter in 0 1 2; do start_pod "$round$voter" "rlnode-voter-$voter"; done
    cp daemon.json pod.json
    start_pod "${round}3"
    cp voter.json pod.json
    for voter in 0 1 2; do eventually probe "$round$voter" readiness; done
    all_print "${round}3" 'reaches 4 of 4' status
    all_print "${round}3" " $((100 - 30 * (round - 7))) of 100 left" check / alice --op peek
    eventually prints '(leader)' in_pod "${round}3" status
    in_pod "${round}3" check / alice --op debit --cost 30 >debit.log
    all_print "${round}0" " $((70 - 30 * (round - 7))) of 100 left" check / alice --op peek
    stop_pods "$round"{0,1,2,3}
done

claim "a voter with a read-only volume is alive, but not ready"
mount --bind -o ro claim-2 claim-2
cp voter.json pod.json
publish 90 91 92
for voter in 0 1 2; do start_pod "9$voter" "rlnode-voter-$voter"; done
for pod in 90 91; do eventually probe $pod readiness; done
eventually is_ready 192.0.2.92
probe 92 liveness
if probe 92 readiness; then false; fi
stop_pods 90 91 92
