# shellcheck shell=bash
# Several hosts inside the sandbox. Each has its own files, name, network and systemd. The sandbox
# itself is 192.0.2.254 on their network, and reaches them through stand-ins for ssh and scp.

mountpoint -q /sandbox-base || { echo "this deletes system files; run it through scripts/check-packages" >&2 && exit 2; }
export HOSTS=$PWD/hosts

# Makes the root $1 behave like a server's. Container images forbid services and leave out the
# documentation. Package lists and the index of manual pages would only cost time.
prepare_root() {
    rm -rf "$1"/{usr/sbin/policy-rc.d,etc/dpkg/dpkg.cfg.d/*,etc/apt/{apt.conf.d/*,sources.list*},var/lib/man-db/auto-update}
    rm -rf "$1"/{etc,lib}/systemd/system/*.{wants,requires} "$1/lib/systemd/system-generators"
}

# Boots the named hosts, with the addresses 192.0.2.1 and up. They start nothing but their journal.
boot_hosts() {
    local name number=0
    prepare_root ""
    mount -t cgroup2 cgroup2 /sys/fs/cgroup
    ip link add hosts up type bridge
    ip address add 192.0.2.254/24 dev hosts
    echo '127.0.0.1 localhost' >/etc/hosts
    for name; do
        echo "192.0.2.$((++number)) $name" >>/etc/hosts
        ip netns add "$name"
        ip link add "$name" master hosts up type veth peer eth0 netns "$name"
        printf '%s\n' "address add 192.0.2.$number/24 dev eth0" "link set eth0 up" "link set lo up" | ip -n "$name" -batch -
    done
    for name; do
        mkdir -p "$HOSTS/$name"/{root,upper,work} "/sys/fs/cgroup/$name"
        (
            echo "$BASHPID" >"/sys/fs/cgroup/$name/cgroup.procs"
            exec nsenter --net="/run/netns/$name" unshare --cgroup --ipc --mount --pid --uts --fork bash -ec "exec_systemd $name"
        ) &>"boot-$name.log" &
        eventually pgrep --parent $! -x systemd
        pgrep --parent $! -x systemd >"$HOSTS/$name/pid"
    done
    for name; do
        eventually prints '^active$' on "$name" systemctl is-active check.target
    done
}

# Becomes process 1 of the host $1.
exec_systemd() {
    local root=$HOSTS/$1/root
    mount -t overlay overlay -o "lowerdir=/sandbox-base,upperdir=$HOSTS/$1/upper,workdir=$HOSTS/$1/work" "$root"
    mount -t proc proc "$root/proc"
    mount --bind -o ro "$root/proc/sys" "$root/proc/sys"
    mount -t sysfs -o ro sysfs "$root/sys"
    mount -t cgroup2 cgroup2 "$root/sys/fs/cgroup"
    mount -t tmpfs -o mode=755 tmpfs "$root/dev"
    cp -a /dev/{null,zero,full,random,urandom,tty,ptmx} "$root/dev"
    prepare_root "$root"
    printf '[Unit]\nWants=systemd-journald.service\n' >"$root/etc/systemd/system/check.target"
    echo "$1" >"$root/etc/hostname"
    # Debian resolves a host's own name to a loopback address.
    sed "s/.* $1$/127.0.1.1 $1/" /etc/hosts >"$root/etc/hosts"
    cd "$root" || exit
    pivot_root . .
    umount --lazy .
    mount --make-rshared /
    container=other exec setpriv --bounding-set=-sys_time,-sys_module /lib/systemd/systemd --unit=check.target
}

# Runs a command on the host $1, in root's home.
on() { nsenter --target "$(<"$HOSTS/$1/pid")" --all --wdns=/root "${@:2}"; }

ssh() {
    [[ $1 != -n ]] || shift
    on "${1#root@}" bash -c "${*:2}" </dev/null
}

# Like scp, cp gives a new file the mode of its source, and keeps the mode and owner of an old one.
scp() {
    local path paths=()
    for path; do
        if [[ $path =~ ^root@([^:]+):(.*) ]]; then
            path=${BASH_REMATCH[2]}
            [[ $path == /* ]] || path=/root/$path
            path=/proc/$(<"$HOSTS/${BASH_REMATCH[1]}/pid")/root$path
        fi
        paths+=("$path")
    done
    cp "${paths[@]}"
}

sudo() { "$@"; }

export -f prepare_root exec_systemd on ssh scp sudo
