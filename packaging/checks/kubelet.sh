# shellcheck shell=bash
# Plays the kubelet and the cluster's DNS: it runs the image with the rendered arguments, variables
# and volumes, each pod in a network namespace of its own.
# shellcheck source=packaging/checks/helm.sh
source "${BASH_SOURCE[0]%/*}/helm.sh"

declare -A pids

container() { jq -r ".spec.containers[0] | $1" pod.json; }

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
        | "\($volume.configMap.name // .name) \($volume | del(.name) | keys[0]) \(.mountPath)"' pod.json)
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

# Makes the headless services resolve to the given pods.
publish() {
    local name pod
    for name in $(jq -r '.[] | select(.spec.clusterIP == "None").metadata | "\(.name).\(.namespace)"' all.json); do
        for pod; do echo "192.0.2.$pod $name.svc.cluster.local"; done
    done >records
    kill -HUP "$(<dns.pid)"
}

# Sends the probe $2 to the pod $1. Like the kubelet, it has no credential and verifies no certificate.
probe() {
    curl -fsk -m 1 -o /dev/null "$(jq -r --arg pod "$1" --arg probe "$2Probe" '.spec.containers[0] | .[$probe].httpGet as $get
        | ((.ports[]? | select(.name == $get.port).containerPort) // $get.port) as $port
        | "\($get.scheme // "http")://192.0.2.\($pod):\($port)\($get.path)"' pod.json)"
}

# Runs a command as `kubectl exec` would.
in_pod() { ip netns exec "pod-$1" bash -c 'exec_pod "$@"' - "pod-$1" "${@:2}"; }

all_print() {
    local pod
    for pod in $1; do eventually prints "$2" in_pod "$pod" "${@:3}"; done
}

export -f exec_pod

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
dnsmasq --conf-file=/dev/null --no-resolv --no-hosts --local=/#/ --addn-hosts="$work/records" --pid-file="$work/dns.pid"
