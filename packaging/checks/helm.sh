# shellcheck shell=bash
# The start of every check of the chart: it renders the chart, and reads the result.
repository=$PWD
manual=$repository/docs/operate/kubernetes.md
# shellcheck source=packaging/checks/lib.sh
source "${BASH_SOURCE[0]%/*}/lib.sh"

readonly VALUES=image.repository=rlnode,cluster.expect=3,listeners.redis=true,listeners.envoy=true
# The oldest release that Chart.yaml allows, and the newest that the validator knows.
readonly KUBERNETES_VERSIONS=(1.30 1.37)
chart=$(package '*.tgz')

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

# Renders the chart with the limit $1 and further options.
render() {
    printf 'unmatched = "deny"\n[[limit]]\nname = "per-key"\nrate = "%s"\n%s\n' "$1" "${LIMIT_LINE:-}" >limits.toml
    template --set-file config=limits.toml "${@:2}" | apply
}

# Stores the manifests of the input as YAML and JSON, with their pod, and updates the volumes of their ConfigMaps.
apply() {
    local name
    tee all.yaml | to_json >all.json
    jq '.[] | select(.kind | IN("DaemonSet", "Deployment")).spec.template' all.json >pod.json
    for name in $(jq -r '.[] | select(.kind == "ConfigMap").metadata.name' all.json); do
        mkdir -p "$name"
        jq -r --arg name "$name" '.[] | select(.metadata.name == $name).data["cluster.toml"] // empty' all.json >"$name/cluster.toml"
        project "$name"
    done
}

# Updates the volume $1 from the folder of that name as the kubelet does: it swaps the link `..data`.
project() {
    local volume=volumes/$1 version=..$EPOCHREALTIME file mode
    mode=$(jq --arg name "$1" '(.spec.volumes[] | select(.name == $name) | .secret // .projected).defaultMode // 420' pod.json)
    mkdir -p "$volume/$version"
    install -m "$(printf %o "$mode")" -g "$(jq '.spec.securityContext.fsGroup // 0' pod.json)" "$1"/* "$volume/$version"
    ln -s "$version" "$volume/..data_tmp"
    mv -T "$volume/..data_tmp" "$volume/..data"
    for file in "$1"/*; do ln -sf "..data/${file##*/}" "$volume"; done
}

validate() {
    local version
    for version in "${KUBERNETES_VERSIONS[@]}"; do
        "$TOOLS/venv/bin/kubernetes-validate" --strict --kubernetes-version "$version" all.yaml >>validate.log
    done
}

holds() { jq -e "$@" pod.json >/dev/null; }

# Tests the array of the rendered resources of the kind $1 with the filter $2.
rendered() { jq -e --arg kind "$1" "map(select(.kind == \$kind)) | $2" all.json >/dev/null; }

example() { marked "$manual" "$1"; }
