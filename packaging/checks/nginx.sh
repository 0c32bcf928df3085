#!/usr/bin/env bash
# The package of the nginx module, on a host with Debian's default site, as its page describes it.
repository=$PWD
# shellcheck source=packaging/checks/lib.sh
source "${BASH_SOURCE[0]%/*}/lib.sh"
# shellcheck source=packaging/checks/hosts.sh
source "$repository/packaging/checks/hosts.sh"

readonly NAME=libnginx-mod-http-rlnode

block() { marked "$repository/docs/connect/recipes/nginx-module.md" "$1"; }

# Makes standard input a part of nginx's `http` block.
configure_nginx() { on web sh -ec 'cat >/etc/nginx/conf.d/rlnode.conf; nginx -qt; systemctl reload nginx'; }

# Prints the status and the module's variables for the path $1 of the contract's entry.
result() { curl -s -o /dev/null -w '%{http_code} %header{result}\n' "http://web:8000$1"; }

deb=$(package "${NAME}_*.deb")
# The maintainer's address is a placeholder unless DEBEMAIL is set.
lintian --allow-root --fail-on error,warning --suppress-tags bogus-mail-host,bogus-mail-host-in-debian-changelog \
    "$deb" &>lintian.log &
lintian=$!

boot_hosts web
on web sh -ec 'rm -f /etc/nginx/modules-enabled/*; systemctl start nginx'
on web tail -F /var/log/nginx/error.log &>nginx.log &

claim "it installs beside the node, whose package has the source"
scp "$deb" root@web:module.deb
scp "$(package 'rlnode_*.deb')" root@web:rlnode.deb
on web apt-get install -y ./rlnode.deb ./module.deb &>dpkg.log
on web test -s /usr/share/rlnode/nginx-module/config

claim "with the page's one line, nginx limits the default site"
block http | configure_nginx
eventually prints 'X-RateLimit-Limit: 100' curl -si http://web/

claim "while the socket is closed to nginx, the site is served, and the log names the remedy"
on web sed -i 's|100/min|100/day|; /^\[listen\]/a unix_mode = 0o600' /etc/rlnode/cluster.toml
on web sh -ec 'systemctl stop rlnode; rm -r /var/lib/rlnode/usage; systemctl start rlnode'
eventually sh -c 'curl -fs http://web/ && grep unix_group nginx.log'

claim "after the page's step for the socket, nginx limits the default site, and other users stay out"
on web sh -ec "$(block socket)"
eventually prints 'X-RateLimit-Limit: 100' curl -si http://web/
# Each worker finds the node by itself, within 200 ms.
sleep 1
prints '^99 200 21 429$' statuses 'http://web/?[1-120]'
on web runuser -u nobody -- test ! -w /run/rlnode/rlnode.sock

claim "the released directives and variables work"
configure_nginx <"$repository/tests/contract/packages/nginx-module.conf"
eventually prints '^200 ,,$' result /off
prints '^200 allowed,,$' result '/?key=alice&cost=100'
prints '^429 denied,per-key,limit$' result '/?key=alice'
prints '^418 denied' result '/pages?key=alice'
on web systemctl stop rlnode
prints '^503 silent' result /closed
prints ' 429$' statuses 'http://web:8000/?[1-5]'
prints '^200 silent' result /open

claim "a removal disables the module, and a new installation enables it"
on web dpkg --remove "$NAME" &>>dpkg.log
prints 'unknown directive "rlnode"' on web nginx -t
on web dpkg --install module.deb &>>dpkg.log
on web nginx -qt

claim "a purge leaves no link, and an upgrade leaves a disabled module disabled"
on web dpkg --purge "$NAME" &>>dpkg.log
prints '^$' on web ls /etc/nginx/modules-enabled
on web sh -ec 'dpkg --install module.deb; rm /etc/nginx/modules-enabled/*; dpkg --install module.deb' &>>dpkg.log
prints '^$' on web ls /etc/nginx/modules-enabled

claim "lintian has no error or warning"
wait "$lintian"
