#!/usr/bin/env bash
# What only the static binary of a release can show.
# shellcheck source=packaging/checks/lib.sh
source "${BASH_SOURCE[0]%/*}/lib.sh"

claim "the image has one executable file, which needs no library"
unpack_image
prints '^image/usr/bin/rlnode$' find image -type f -executable
# The binary is position-independent on x86-64 but not on arm64, and ldd has a phrase for each.
prints 'statically linked|not a dynamic executable' ldd image/usr/bin/rlnode
prints 'LESSER GENERAL PUBLIC' grep LESSER image/usr/share/doc/rlnode/THIRD-PARTY-LICENSES

claim "it finds peers in /etc/hosts and DNS, and ignores the modules of nsswitch.conf"
echo 'hosts: myhostname resolve [!UNAVAIL=return] mdns4_minimal [NOTFOUND=return]' >/etc/nsswitch.conf
echo '127.0.0.1 in-hosts' >/etc/hosts
echo 'nameserver 127.0.0.1' >/etc/resolv.conf
dnsmasq --conf-file=/dev/null --no-resolv --no-hosts --local=/#/ --host-record=in-dns.test,127.0.0.1
image/usr/bin/rlnode cert init >/dev/null
image/usr/bin/rlnode cert issue --node '*' >/dev/null
# Only `a` has the others in its list, so each of its links needs one kind of lookup.
start() {
    cat >"$1.toml" <<END
limit = [{ name = "per-key", rate = "1/s" }]
listen = { udp = false, http = false, unix = "$1.sock", unix_mode = 0o660, unix_group = "daemon" }
[cluster]
name = "test"
listen = "127.0.0.1:$2"
peers = [$3]
tls = { ca = "ca.pem", cert = "fleet.pem", key = "fleet.key" }
END
    image/usr/bin/rlnode --config "$1.toml" --node "$1" 2>"$1.log" &
}
start b 7402 '"127.0.0.1:7402"'
start c 7403 '"127.0.0.1:7403"'
start a 7401 '"in-hosts:7402", "in-dns.test:7403"'
eventually prints 'reaches 3 of 3' image/usr/bin/rlnode status --addr "$work/a.sock"

claim "it finds the group of unix_group"
prints '^daemon$' stat -c %G a.sock

claim "the allocator has the thread that returns memory, which it starts differently in a static program"
prints jemalloc_bg_thd ps -L -o comm= -p $!
