#!/usr/bin/env bash
# The tarball, with the commands of the README and docs/guide/install.md.
# shellcheck source=packaging/checks/lib.sh
source "${BASH_SOURCE[0]%/*}/lib.sh"

as_user() { setpriv --reuid=4242 --regid=4242 --clear-groups "$@"; }

claim "an ordinary user gets from the tarball to the first denial in under a minute"
started_ms=$(date +%s%3N)
chown 4242 .
as_user tar -xz <"$(package '*.tar.gz')"
cd rlnode-*/
as_user ./rlnode --limit 100/h 2>../limit.log &
eventually is_ready 127.0.0.1
prints '^allowed' as_user ./rlnode check "GET /" alice --cost 100
prints '^denied' as_user ./rlnode check "GET /" alice
prints '^HTTP/1.1 429' curl -si 'http://127.0.0.1:7480/v1/auth?endpoint=/&key=alice'
elapsed_ms=$(($(date +%s%3N) - started_ms))
echo "   it took $elapsed_ms ms"
((elapsed_ms < 60000))

claim "its configuration, manual page, completions and licences are usable"
prints ': valid' ./rlnode validate cluster.toml
prints '\.TH rlnode 1' cat rlnode.1
prints '_rlnode' bash -c 'source completions/rlnode.bash && complete -p rlnode'
test -s LICENSE-MIT -a -s LICENSE-APACHE
prints 'Jason Evans' grep -m 1 Evans THIRD-PARTY-LICENSES

claim "its unit is valid after an installation by hand"
install rlnode /usr/local/bin/
install -D -m 644 cluster.toml /etc/rlnode/cluster.toml
install -D -m 644 rlnode.1 /usr/local/share/man/man1/rlnode.1
install -D -m 644 systemd/rlnode.sysusers /etc/sysusers.d/rlnode.conf
install -m 644 systemd/rlnode.service /etc/systemd/system/
systemd-sysusers rlnode.conf 2>/dev/null
prints '^uid=' id rlnode
prints '^$' systemd-analyze verify rlnode.service
