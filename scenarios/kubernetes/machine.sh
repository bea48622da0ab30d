#!/bin/bash
# Process 1 of a machine, in namespaces of its own:
#
#     machine.sh NAME ROOT PROGRAMS HIERARCHY=DIRECTORY...
#
# It makes ROOT the root directory, prints "ready", and then only reaps orphans. From inside, no
# file and no global setting of the host can be written.
set -euo pipefail
name=$1 root=$2 programs=$3
shift 3
[ $$ = 1 ] || { echo "not in a PID namespace of its own" >&2; exit 2; }
mount --make-rprivate /
read_only() { mount --bind "$1" "$2"; mount -o remount,bind,ro "$2"; }

mkdir -p "$root"/{usr,etc,var/lib,var/log,run,tmp,proc,sys,dev,opt/programs,old}
mount --bind "$root" "$root"
for link in bin sbin lib lib64; do ln -sfn usr/$link "$root/$link"; done
ln -sfn ../run "$root/var/run"
read_only /usr "$root/usr"
read_only "$programs" "$root/opt/programs"
mount -t tmpfs run "$root/run"
for file in passwd group os-release ld.so.cache protocols; do
    [ ! -e "/etc/$file" ] || cp "/etc/$file" "$root/etc/"
done
# On Debian these links lead to `iptables`, which a `hostPort` needs.
[ ! -d /etc/alternatives ] || cp -a /etc/alternatives "$root/etc/"
echo "127.0.0.1 localhost $name" > "$root/etc/hosts"
# The router serves no DNS. With this line CoreDNS is configured as on a real machine.
echo "nameserver 10.77.0.254" > "$root/etc/resolv.conf"
echo "$name" | md5sum | cut -c1-32 > "$root/etc/machine-id"
hostname "$name"

mount -t tmpfs -o mode=755 dev "$root/dev"
cp -a /dev/{null,zero,full,random,urandom,tty} "$root/dev/"
mkdir "$root"/dev/{pts,shm}
mount -t devpts -o newinstance,ptmxmode=666 pts "$root/dev/pts"
ln -s pts/ptmx "$root/dev/ptmx"
ln -s null "$root/dev/kmsg" # The kubelet ends if it cannot open this file.

# Only the settings of this network namespace can be written. The kubelet insists on six global
# ones, so it sees plain files with the values that it wants.
mount -t proc proc "$root/proc"
mount --bind "$root/proc/sys/net" "$root/proc/sys/net"
mount --rbind "$root/proc/sys" "$root/proc/sys"
mount -o remount,bind,ro "$root/proc/sys"
for pair in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    key=${pair%=*}
    [ -e "$root/proc/sys/$key" ] || continue
    echo "${pair#*=}" > "$root/run/${key//\//.}"
    read_only "$root/run/${key//\//.}" "$root/proc/sys/$key"
done

# The machine sees only its own subtree of each cgroup hierarchy.
mount -t sysfs sys "$root/sys"
mount -o remount,bind,ro "$root/sys"
if [ "${1%%=*}" = v2 ]; then
    mount --bind "${1#*=}" "$root/sys/fs/cgroup"
else
    mount -t tmpfs -o mode=755 cgroup "$root/sys/fs/cgroup"
    for pair in "$@"; do
        mkdir "$root/sys/fs/cgroup/${pair%%=*}"
        mount --bind "${pair#*=}" "$root/sys/fs/cgroup/${pair%%=*}"
    done
fi

cd "$root"
pivot_root . old
cd /
umount --lazy /old # These are this namespace's private copies.
mount --make-rshared /
ip link set lo up
echo ready
while true; do sleep infinity & wait; done
