#!/usr/bin/env bash
# Runs the script $1 on an overlay of this host's root, with its own processes, mounts and network.
# Everything that the script writes or starts ends with it.
set -euo pipefail

if [[ $1 != --inside ]]; then
    scratch=$(mktemp -d)
    # A systemd in the sandbox needs a control group of its own, which outlives the namespaces.
    cgroup=$(findmnt -nf -t cgroup2 -o TARGET) || { echo "this host needs cgroup2" >&2 && exit 1; }
    cgroup+=$(sed -n 's/^0:://p' /proc/self/cgroup)/rlnode-check-$$
    # shellcheck disable=SC2317 # The trap calls it.
    clean_up() {
        if [[ -d $cgroup ]]; then
            echo 1 >"$cgroup/cgroup.kill"
            while grep -q 'populated 1' "$cgroup/cgroup.events"; do sleep 0.1; done
            find "$cgroup" -depth -type d -delete
        fi
        rmdir "$scratch"
    }
    trap clean_up EXIT
    mkdir "$cgroup"
    (
        echo "$BASHPID" >"$cgroup/cgroup.procs"
        exec unshare --cgroup --ipc --mount --net --pid --uts --fork bash "$0" --inside "$scratch" "$1"
    )
    exit
fi

scratch=$2 script=$3 root=$2/root repository=$PWD
mount -t tmpfs tmpfs "$scratch"
mkdir "$root" "$scratch"/{upper,work}
mount -t overlay overlay -o "lowerdir=/,upperdir=$scratch/upper,workdir=$scratch/work" "$root"
mount -t proc proc "$root/proc"
mount --bind -o ro "$root/proc/sys" "$root/proc/sys"
mount -t sysfs -o ro sysfs "$root/sys"
for folder in dev run; do mount -t tmpfs -o mode=755 tmpfs "$root/$folder"; done
mount -t tmpfs tmpfs "$root/tmp"
cp -a /dev/{null,zero,full,random,urandom,tty,fd,stdin,stdout,stderr} "$root/dev"
mkdir "$root"/dev/{pts,shm}
mount -t devpts devpts "$root/dev/pts"
ln -s pts/ptmx "$root/dev/ptmx"
# These may be on other file systems, which the overlay does not show.
for folder in "$repository" "$TOOLS" "$PACKAGES" ${PROMETHEUS:+"$PROMETHEUS"}; do
    mkdir -p "$root$folder"
    mount --bind -o ro "$folder" "$root$folder"
done
# A check with several hosts lays their overlays over this, because the kernel stacks only two.
mkdir "$root/sandbox-base"
mount --bind -o ro / "$root/sandbox-base"
ip link set lo up

cd "$root"
pivot_root . .
umount --lazy .
cd "$repository"
exec env -i HOME=/root LC_ALL=C.UTF-8 \
    PATH="$TOOLS/helm/bin:${PROMETHEUS:+$PROMETHEUS:}/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin" \
    TOOLS="$TOOLS" PACKAGES="$PACKAGES" bash "$script"
