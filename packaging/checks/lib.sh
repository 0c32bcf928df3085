# shellcheck shell=bash
# The start of every check: it enters an empty folder, and prints the logs there after a failure.
set -Eeuo pipefail

work=$(mktemp -d)
chmod 755 "$work"
cd "$work"
trap 'echo "failed: ${BASH_SOURCE[0]##*/}:$LINENO: $BASH_COMMAND" >&2' ERR
trap finish EXIT

finish() {
    local status=$?
    ((status == 0)) || find "$work" -maxdepth 1 -name '*.log' -exec tail -v -n 20 {} + >&2
    exit "$status"
}

claim() { echo "-- $*"; }

# Succeeds if the output of the command matches the regular expression $1, whatever its exit code.
prints() {
    local output
    output=$("${@:2}" 2>&1) || true
    [[ $output =~ $1 ]] && return
    printf "expected \`%s\` from \`%s\`, but got:\n%s\n" "$1" "${*:2}" "$output" >&2
    return 1
}

# Repeats the command until it succeeds, for 20 seconds at most.
eventually() {
    local deadline=$((SECONDS + 20))
    while ((SECONDS < deadline)); do
        "$@" &>/dev/null && return
        sleep 0.1
    done
    "$@"
}

# Prints the code block of the page $1 that has the marker $2, or the first line `# $2`.
marked() {
    awk -v name="$2" '
        /^ *```/ { if (is_inside = !is_inside) { margin = index($0, "`"); first = NR + 1; found += is_wanted } else is_wanted = 0; next }
        !is_inside { is_wanted = $1 == "<!--test:" name "-->"; next }
        NR == first && substr($0, margin) == "# " name { is_wanted = 1; found++; next }
        is_wanted { print substr($0, margin) }
        END { if (found != 1) { printf "%s marks %d examples as `%s`, not one\n", FILENAME, found, name > "/dev/stderr"; exit 1 } }' "$1"
}

# Counts the responses by status. The arguments go to curl.
statuses() { curl -s -o /dev/null -w '%{http_code}\n' "$@" | sort | uniq -c | xargs; }

is_ready() { curl -fs -m 1 -o /dev/null "http://$1:7480/readyz"; }

# Unpacks the image into the folder `image`, and its configuration into `image.json`.
unpack_image() {
    skopeo copy --quiet "oci-archive:$(package "*-image-*.tar")" dir:blobs
    skopeo inspect --config dir:blobs | jq .config >image.json
    mkdir image
    tar -xf "blobs/$(jq -r '.layers[0].digest | ltrimstr("sha256:")' blobs/manifest.json)" -C image
}

# Becomes the image's entry point in the root $1, with the image's user and environment. The other
# arguments go to the program.
exec_image() {
    local variables
    mapfile -t variables < <(jq -r '.Env[]' image.json)
    exec env "${variables[@]}" "$(command -v chroot)" --userspec="$(jq -r .User image.json)" "$1" \
        "$(jq -r '.Entrypoint[0]' image.json)" "${@:2}"
}

# Prints the path of the package that matches the pattern $1, among those of the last build.
package() {
    local name
    while read -r _ name; do
        # shellcheck disable=SC2053 # The right side is a pattern.
        [[ $name != $1 ]] || echo "$PACKAGES/$name"
    done <"$PACKAGES/SHA256SUMS"
}
