#!/usr/bin/env bash
# The Debian package, under a real systemd that is process 1 of a nested namespace.
# shellcheck source=packaging/checks/lib.sh
source "${BASH_SOURCE[0]%/*}/lib.sh"

# Boots a systemd that starts nothing but its journal.
boot() {
    rm -rf /{etc,lib}/systemd/system/*.{wants,requires} /lib/systemd/system-generators
    # Container images forbid services, and leave out manual pages.
    rm -f /usr/sbin/policy-rc.d /etc/dpkg/dpkg.cfg.d/*
    printf '[Unit]\nWants=systemd-journald.service\n' >/etc/systemd/system/check.target
    mount -t cgroup2 cgroup2 /sys/fs/cgroup
    # systemd takes over its whole control group, so it gets one without this script.
    mkdir /sys/fs/cgroup/boot
    (
        echo "$BASHPID" >/sys/fs/cgroup/boot/cgroup.procs
        exec unshare --cgroup --mount --pid --fork --mount-proc sh -ec '
            mount --bind -o ro /proc/sys /proc/sys
            umount /sys/fs/cgroup
            mount -t cgroup2 cgroup2 /sys/fs/cgroup
            mount --make-rshared /
            container=other exec setpriv --bounding-set=-sys_time,-sys_module \
                /lib/systemd/systemd --unit=check.target'
    ) &>boot.log &
    eventually pgrep -x systemd
    systemd=$(pgrep -ox systemd)
    eventually prints '^active$' host systemctl is-active check.target
}

# Runs a command on the booted system.
host() { nsenter --target "$systemd" --all --wdns="$work" "$@"; }

main_pid() { host systemctl show --property MainPID --value rlnode; }

has_replaced() { [[ $(main_pid) != @(0|"$1") ]] && is_ready 127.0.0.1; }

deb=$(package 'rlnode_*.deb')
# lintian is slow, so it runs next to the other steps. The tags have these reasons: the maintainer's
# address is a placeholder unless DEBEMAIL is set, and one static binary serves all packages. On
# x86-64 that binary is position-independent, so lintian has another tag for it than on arm64.
lintian --allow-root --fail-on error,warning \
    --suppress-tags bogus-mail-host,bogus-mail-host-in-debian-changelog \
    --suppress-tags shared-library-lacks-prerequisites,statically-linked-binary \
    "$deb" &>lintian.log &
lintian=$!

boot
host journalctl --follow --output cat --unit rlnode &>journal.log &

claim "it installs, and starts without keys as its own user"
host dpkg --install "$deb" &>dpkg.log
eventually is_ready 127.0.0.1
prints '^enabled$' host systemctl is-enabled rlnode
prints '^rlnode$' host ps -o user= -p "$(main_pid)"
prints '^allowed' host rlnode check "GET /" alice
prints '^$' host systemd-analyze verify rlnode.service
host systemd-analyze security --threshold=20 rlnode.service >/dev/null

claim "with the commented tables enabled, it reads root's key and token, and writes its audit"
rlnode cert init --dir ca >/dev/null
rlnode cert issue --dir ca --node '*' >/dev/null
install -m 644 ca/ca.pem /etc/rlnode/ca.pem
install -m 644 ca/fleet.pem /etc/rlnode/node.pem
install -m 600 ca/fleet.key /etc/rlnode/node.key
install -m 600 <(echo a-token-for-this-test) /etc/rlnode/token
sed -Ei 's/^# (\[|\w+ += )/\1/; s/^peers .*/peers = ["127.0.0.1:7401"]/' /etc/rlnode/cluster.toml
host systemctl restart rlnode
eventually prints 'cluster edge: reaches 1 of 1' host rlnode status
prints '^reloaded' rlnode reload --addr 127.0.0.1:7480 --token-file /etc/rlnode/token
prints '"error":null,"damaged_files":0' curl -s http://127.0.0.1:7480/v1/status
prints '^700 rlnode$' stat -c '%a %U' /var/lib/rlnode/usage
eventually prints '^(rlnode)+$' find /var/lib/rlnode/audit -type f -printf %u

claim "a drop-in gives the sockets to a group"
install -D -m 644 <(printf '[Service]\nSupplementaryGroups=www-data\n') /etc/systemd/system/rlnode.service.d/override.conf
sed -i 's/^\[listen\]/&\nunix_mode = 0o660\nunix_group = "www-data"/' /etc/rlnode/cluster.toml
host systemctl daemon-reload
host systemctl restart rlnode
eventually prints '^allowed' host runuser -u www-data -- rlnode check "GET /" alice --addr /run/rlnode/rlnode.sock

claim "nginx limits Debian's default site with the shipped files"
echo 'include /usr/share/rlnode/nginx/lua-http.conf;' >/etc/nginx/conf.d/rlnode.conf
host nginx
eventually prints 'X-RateLimit-Limit: 100' host curl -si http://127.0.0.1/
host nginx -s stop
test -s /usr/share/rlnode/haproxy/forward.conf
test -s /usr/share/rlnode/traefik/.traefik.yml

claim "a reload applies a valid file, and fails for an invalid one"
pid=$(main_pid)
sed -i 's|100/min|7/day|' /etc/rlnode/cluster.toml
host systemctl reload rlnode
eventually prints '7 of 7 left' host rlnode check "GET /" bob --op peek
cp /etc/rlnode/cluster.toml edited.toml
echo nonsense >/etc/rlnode/cluster.toml
prints failed host systemctl reload rlnode
prints "^$pid$" main_pid

claim "it restarts after kill -9, and beyond systemd's usual five failed starts"
host kill -9 "$pid"
eventually prints '^([6-9]|[1-9][0-9])$' host systemctl show --property NRestarts --value rlnode
cp edited.toml /etc/rlnode/cluster.toml
eventually has_replaced "$pid"

claim "its storage keeps the usage through a stop"
prints '^allowed' host rlnode check "GET /" carol --cost 3
host systemctl restart rlnode
eventually prints '4 of 7 left' host rlnode check "GET /" carol --op peek

claim "an upgrade is refused while HAProxy loads the Lua action, which the package lacks"
dpkg-deb --raw-extract "$deb" newer
sed -i 's/^Version: .*/&+1/' newer/DEBIAN/control
echo '# A newer default.' >>newer/etc/rlnode/cluster.toml
dpkg-deb -Znone --build newer newer.deb >/dev/null
mkdir -p /etc/haproxy/conf.d
printf 'global\n\tlua-load-per-thread /usr/share/rlnode/lua/rlnode_haproxy.lua\n' >/etc/site.cfg
ln -s /etc/site.cfg /etc/haproxy/conf.d
prints '/etc/haproxy/conf.d/site.cfg:2:.*SPOE' host dpkg --force-confold --install newer.deb
prints '^rlnode[^+]+$' host dpkg-query --show rlnode
eventually is_ready 127.0.0.1
# Neither a comment nor a backup stops the next upgrade.
cp /etc/site.cfg /etc/haproxy/haproxy.cfg.bak
sed -i 's/lua-load/# &/' /etc/site.cfg

claim "an upgrade hands over without a stop, and keeps the edited file and the state"
pid=$(main_pid)
run=$(host systemctl show --property InvocationID --value rlnode)
touch /var/lib/rlnode/kept
host dpkg --force-confold --install newer.deb &>>dpkg.log
eventually has_replaced "$pid"
eventually prints '^$' host ps -o pid= -p "$pid"
prints "^$run$" host systemctl show --property InvocationID --value rlnode
prints '^active$' host systemctl is-active rlnode
cmp edited.toml /etc/rlnode/cluster.toml
test -e /var/lib/rlnode/kept

claim "a stop after a restart and an upgrade loses nothing, and the peer continues at once"
rlnode cert issue --dir ca --node peer >/dev/null
cat >peer.toml <<'TOML'
listen = { udp = "127.0.0.1:7500", http = "127.0.0.1:7580", unix = false }
limit = [{ name = "per-key", rate = "7/day" }]

[cluster]
name = "edge"
listen = "127.0.0.1:7501"
peers = ["127.0.0.1:7401"]
tls = { ca = "ca/ca.pem", cert = "ca/peer.pem", key = "ca/peer.key" }
TOML
rlnode --config peer.toml --node peer &>peer.log &
peer=$!
eventually prints 'reaches 2 of 2' host rlnode status
prints '^restarted' host rlnode restart
host cp --remove-destination newer/usr/bin/rlnode /usr/bin/rlnode
prints '^restarted' host rlnode restart
prints '^allowed' host rlnode check "GET /" dave --cost 2
host systemctl stop rlnode
prints '^success$' host systemctl show --property Result --value rlnode
prints 'reaches 1 of 1' rlnode status --addr 127.0.0.1:7580
kill "$peer" && wait "$peer"
host systemctl start rlnode
eventually prints '5 of 7 left' host rlnode check "GET /" dave --op peek

claim "a unit of the operator's own may wait for readiness, and stops cleanly after a restart"
printf 'listen = { udp = false, http = false, unix = "/run/own.sock" }\nlimit = [{ name = "l", rate = "1/s" }]\n' >/etc/own.toml
printf '[Service]\nType=notify\nExecStart=/usr/bin/rlnode --config /etc/own.toml\n' >/etc/systemd/system/own.service
printf '[Service]\nExecStart=/bin/sh -c "/usr/bin/rlnode --config /etc/own.toml; true"\n' >/etc/systemd/system/wrapped.service
sed 's|-c "|-c "env -i |' /etc/systemd/system/wrapped.service >/etc/systemd/system/cleared.service
host systemctl start own
prints '^restarted' host rlnode restart --addr /run/own.http
host systemctl stop own
prints '^success$' host systemctl show --property Result --value own

claim "under a wrapper script, a restart is refused and the node keeps running"
for unit in wrapped cleared; do
    host systemctl start "$unit"
    eventually prints 'exec' host rlnode restart --addr /run/own.http
    prints '^active$' host systemctl is-active "$unit"
    host systemctl stop "$unit"
done

claim "an upgrade that cannot start leaves the node running"
pid=$(main_pid)
echo nonsense >/etc/rlnode/cluster.toml
prints 'keeps running' host dpkg --force-confold --install newer.deb
prints "^$pid$" main_pid
cp edited.toml /etc/rlnode/cluster.toml

claim "a removal stops the node, and a purge leaves only the operator's files"
host dpkg --remove rlnode &>>dpkg.log
prints '^inactive$' host systemctl is-active rlnode
test -e /etc/rlnode/cluster.toml -a -e /var/lib/rlnode/kept
rm -r /etc/systemd/system/rlnode.service.d
host dpkg --purge rlnode &>>dpkg.log
prints '^ca.pem node.key node.pem token$' echo "$(cd /etc/rlnode && echo *)"
prints '^$' host find /etc/systemd /lib/systemd /run /usr/bin /var/lib -maxdepth 4 -name 'rlnode*'

claim "a purge empties a state folder that is, or contains, a mount point"
root=$work/mounted
for volume in var/lib/rlnode var/lib/rlnode/usage; do
    mkdir -p "$root/$volume"
    mount -t tmpfs volume "$root/$volume"
    touch "$root/var/lib/rlnode/other" "$root/$volume/journal"
    DPKG_ROOT=$root DPKG_MAINTSCRIPT_PACKAGE=rlnode sh newer/DEBIAN/postrm purge 2>>dpkg.log
    prints '^$' find "$root/var/lib/rlnode" -type f
    umount "$root/$volume"
done

claim "lintian has no error or warning"
wait "$lintian"
