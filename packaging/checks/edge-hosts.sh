#!/usr/bin/env bash
# Runs every code block of docs/guide/edge-hosts.md as printed and in order. The first line of a block
# says where it belongs. The sandbox is the workstation, and also runs Prometheus.
#
# apt, systemd, iptables, nginx, HAProxy and Prometheus are real. hosts.sh stands in for ssh, scp, sudo
# and DNS, and this script for the reader's editor.
repository=$PWD
# shellcheck source=packaging/checks/lib.sh
source "${BASH_SOURCE[0]%/*}/lib.sh"
# shellcheck source=packaging/checks/hosts.sh
source "$repository/packaging/checks/hosts.sh"

readonly NGINX_HOSTS=(edge-{1..3}) HAPROXY_HOSTS=(edge-{4,5}) ALL_HOSTS=(edge-{1..5})

# Moves on to the page's next block, which must contain $1.
next_block() {
    block=$(<"blocks/$((++blocks_read))")
    [[ $block == *"$1"* ]] || { printf "expected \`%s\` in this block:\n%s\n" "$1" "$block" >&2 && return 1; }
}

# Runs the current block where its first line says, and keeps its output in block.log.
run_block() {
    local shell=(bash -e -o pipefail -c "$block") hosts host
    case ${block%%$'\n'*} in
    '# On your workstation') "${shell[@]}"; return ;;
    '# On every host') hosts=("${ALL_HOSTS[@]}") ;;
    '# On every nginx host') hosts=("${NGINX_HOSTS[@]}") ;;
    '# On every HAProxy host') hosts=("${HAPROXY_HOSTS[@]}") ;;
    '# On any host') hosts=(edge-2) ;;
    *) echo "this block does not say where it runs: $block" && return 1 ;;
    esac
    for host in "${hosts[@]}"; do
        on "$host" "${shell[@]}" || return
    done
} &>block.log </dev/null

run_next() { next_block "$1" && run_block; }

# Puts the current block after the line that matches $1, in the file $2 of the hosts that follow.
insert_block() {
    local host
    for host in "${@:3}"; do
        on "$host" sed -i "/$1/r /dev/stdin" "$2" <<<"$block"
    done
}

without_comments() { sed -E 's/ *#.*//; s/^ +//; /^$/d'; }

query() { curl -fs http://127.0.0.1:9090/api/v1/query --data-urlencode "query=$1" | jq -r '.data.result[].value[1]'; }

# A reload returns before the gateway's new workers serve.
# Shadow mode serves even an ambiguous path, so only the node can tell that they have asked.
is_checking() {
    [[ $(statuses "http://$1/a/..;/b") =~ ^1\ (200|404)$ && $(on "$1" rlnode status) == *'would not pass'* ]]
}

certificate_end() { curl -fs "http://$1:7483/metrics" | sed -n 's/^rlnode_cluster_certificate_end_time_seconds //p'; }

mkdir blocks
awk '/^```/ { if (inside = !inside) count++; next } inside { print > ("blocks/" count) }' "$repository/docs/guide/edge-hosts.md"
blocks_read=0

claim "five hosts serve a site, behind firewalls that admit nothing else"
boot_hosts "${ALL_HOSTS[@]}"
for host in "${ALL_HOSTS[@]}"; do
    on "$host" sh -ec 'iptables -P INPUT DROP; iptables -A INPUT -i lo -j ACCEPT; iptables -A INPUT -p tcp --dport 80 -j ACCEPT'
    on "$host" journalctl --follow --output cat &>"$host.log" &
done
for host in "${NGINX_HOSTS[@]}"; do
    on "$host" sh -ec 'rm -f /etc/nginx/modules-enabled/*; systemctl start nginx'
done
for host in "${HAPROXY_HOSTS[@]}"; do
    printf '%s\n' 'frontend site' 'bind :80' 'http-request return status 200' | on "$host" sh -c 'cat >>/etc/haproxy/haproxy.cfg'
    on "$host" systemd-tmpfiles --create haproxy.conf
    on "$host" systemctl start haproxy
done
eventually prints '^5 200$' statuses 'http://edge-[1-5]/'

claim "the package installs"
cp "$(package 'rlnode_*.deb')" "$(package 'libnginx-*.deb')" .
run_next 'apt-get install'
run_next iptables

claim "without its marked lines, the page's file is the one that init writes"
run_next 'rlnode init'
next_block '# In cluster.toml'
diff <(without_comments <cluster.toml) <(sed '/^# add everything below/,$d; /# add/d' <<<"$block" | without_comments)
echo "$block" >cluster.toml
prints '^[^ ]*cluster.toml: valid[^[:cntrl:]]*$' rlnode validate cluster.toml

claim "the fleet forms"
run_next 'systemctl restart rlnode'
next_block 'rlnode status --fleet'
eventually run_block
prints 'nothing needs attention' cat block.log

claim "the gateways accept their lines, and those of HAProxy are the recipe's"
run_next 'reload nginx'
next_block '# In your frontend'
recipe=$repository/docs/connect/recipes/haproxy.md
diff <({ marked "$recipe" frontend && marked "$recipe" statuses; } | without_comments) <(without_comments <<<"$block")
insert_block '^bind :80' /etc/haproxy/haproxy.cfg "${HAPROXY_HOSTS[@]}"
run_next 'reload haproxy'
for host in "${ALL_HOSTS[@]}"; do
    eventually is_checking "$host"
done

claim "a replay of yesterday's logs suggests a rate"
for host in "${ALL_HOSTS[@]}"; do
    printf '192.0.2.%s - - [01/Dec/2026:10:00:00 +0000] "GET / HTTP/1.1" 200 5\n' 1 1 2 |
        on "$host" sh -c 'cat >/var/log/nginx/access.log.1'
done
run_next 'rlnode compare'
prints 'per-address +2 +1000/min +0 +10/min' cat block.log

claim "shadow mode denies nothing, and top and Prometheus show what it would deny"
next_block '# In prometheus.yml'
printf 'global: { scrape_interval: 1s, evaluation_interval: 1s }\n%s\n' "$block" >prometheus.yml
cp "$(grep -o '/usr/share/[a-z/]*/rlnode.rules.yml' "$repository/docs/guide/edge-hosts.md")" .
prometheus --config.file prometheus.yml --storage.tsdb.path series --web.listen-address 127.0.0.1:9090 &>prometheus.log &
run_next 'rlnode top'
prints '^ *200 200.*alice' cat block.log
next_block '# In Prometheus'
eventually prints '[1-9]' query "$block"
eventually prints '^5$' query 'count(rlnode_cluster_reachable == 5)'
prints RlnodeCertificateExpires curl -fs http://127.0.0.1:9090/api/v1/rules

claim "the fleet enforces one limit, which no host reaches alone"
run_next '/^shadow = true/d'
# Four overdrafts and a few seconds of refill can come on top of the burst.
prints ' (9[0-9]|1[0-3][0-9]) 200[[:space:]]+[0-9]+ 429$' cat block.log
for host in "${ALL_HOSTS[@]}"; do
    prints ' 429$' statuses -H 'X-Api-Key: bob' "http://$host/?[1-20]"
    prints '^1 400$' statuses "http://$host/a/..;/b"
done

claim "only their address limits callers without a key, and a reset clears both limits"
prints '^300 200$' statuses 'http://edge-{1,5}/?[1-150]'
prints ' 429$' statuses 'http://edge-{1,5}/?[1-500]'
prints '^2 200$' on edge-3 bash -c "$(declare -f statuses); statuses 'http://127.0.0.1/?[1-2]'"
run_next 'rlnode key reset'
# This lets the resets spread. Repeating the requests instead would succeed through the refill alone.
sleep 0.5
prints '^50 200$' statuses -H 'X-Api-Key: bob' 'http://edge-[1-5]/?[1-10]'

claim "the load test holds"
# The five hosts share this machine. If it was too busy for a verdict, the test gets a second try.
run_next 'rlnode bench --merge' || { (($? == 2)) && run_block; }
prints HOLDS cat block.log

claim "every node takes the renewed certificate"
old_end=$(certificate_end edge-1)
has_later_certificate() { test "$(certificate_end "$1")" -gt "$old_end"; }
run_next 'rlnode cert renew'
for host in "${ALL_HOSTS[@]}"; do
    eventually has_later_certificate "$host"
done
eventually prints 'nothing needs attention' on edge-1 rlnode status --fleet

claim "both gateways serve while their node is down"
on edge-1 systemctl stop rlnode
on edge-5 systemctl stop rlnode
prints '^5 200$' statuses 'http://edge-[1-5]/'

claim "the page has no further block"
test ! -e "blocks/$((blocks_read + 1))"
