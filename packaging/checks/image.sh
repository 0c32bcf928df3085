#!/usr/bin/env bash
# The image, without a container engine.
# shellcheck source=packaging/checks/lib.sh
source "${BASH_SOURCE[0]%/*}/lib.sh"

claim "the archive is a valid image in both Docker's and the OCI's format"
skopeo copy --quiet "docker-archive:$(package '*-image-*.tar')" oci:converted
prints '"rlnode:[0-9]' skopeo list-tags "docker-archive:$(package '*-image-*.tar')"
unpack_image

claim "its default command answers at the container's own address, and not as root"
ip address add 192.0.2.1/32 dev lo
mapfile -t command < <(jq -r '.Cmd[]' image.json)
exec_image image "${command[@]}" 2>node.log &
node=$!
eventually is_ready 192.0.2.1
prints '^65532$' stat -c %u "/proc/$node"
prints '^HTTP/1.1 200' curl -si 'http://192.0.2.1:7480/v1/auth?endpoint=/&key=alice&cost=100'
prints '^HTTP/1.1 429' curl -si 'http://192.0.2.1:7480/v1/auth?endpoint=/&key=alice&cost=100'

claim "a stranger cannot refund"
prints '^HTTP/1.1 403' curl -si http://192.0.2.1:7480/v1/check -d '{"key": "alice", "op": "refund"}'

claim "commands in the container find the node, and SIGTERM stops it"
prints ': ready' exec_image image status
prints '^reloaded' exec_image image reload
kill "$node"
wait "$node"

claim "it stores usage in a volume, with a read-only root and as any user"
prints '^/var/lib/rlnode$' jq -r '.Volumes | keys[]' image.json
prints '^1777$' stat -c %a image/var/lib/rlnode
prints '^700 65532$' stat -c '%a %u' image/var/lib/rlnode/usage

claim "flags replace the default configuration"
exec_image image --limit 7/day --http 0.0.0.0:7480 2>flags.log &
eventually is_ready 192.0.2.1
prints '6 of 7 left' exec_image image check / alice
prints '^HTTP/1.1 403' curl -si http://192.0.2.1:7480/v1/check -d '{"key": "alice", "op": "refund"}'
