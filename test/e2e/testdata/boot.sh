#!/bin/bash
# Boots a real systemd as PID 1 of new pid, mount, uts, ipc, net and cgroup
# namespaces, on an overlay of this machine's root whose upper layer is a tmpfs:
# nothing is written to the machine. It ends with its systemd.
#
# Needs root, overlayfs and a writable cgroup2. systemd is a child of this
# process.
set -euo pipefail
dir=$(mktemp -d /var/tmp/coffer-boot-XXXXXX) # overlayfs does not work on top of another overlay
mkdir "$dir"/{up,root}
cg=/sys/fs/cgroup/unified
[[ $(stat -fc %T /sys/fs/cgroup) = cgroup2fs ]] && cg=/sys/fs/cgroup
cg=$cg/${dir##*/}
mkdir "$cg"
# This cleans up after the machine has ended, also if it was killed.
(
	setsid bash -c 'tail --pid "$0" -s 0.2 -f /dev/null; for _ in {1..100}; do find "$1" -depth -type d -delete && break; sleep 0.2; done; rm -r "$2"' \
		$$ "$cg" "$dir" </dev/null &>/dev/null &
)
cat > "$dir/inner.sh" <<'INNER'
set -euo pipefail
dir=$1 r=$1/root
mount -t tmpfs -o mode=755,size=1g tmpfs "$dir/up"
mkdir "$dir/up/u" "$dir/up/w"
mount -t overlay overlay -o "lowerdir=/,upperdir=$dir/up/u,workdir=$dir/up/w" "$r"
mount -t proc -o nosuid,nodev,noexec proc "$r/proc"
mount --bind "$r/proc/sys" "$r/proc/sys"
mount -o remount,bind,ro "$r/proc/sys"
mount -t sysfs -o ro,nosuid,nodev,noexec sysfs "$r/sys"
mount -t cgroup2 -o nosuid,nodev,noexec cgroup2 "$r/sys/fs/cgroup"
mount -t tmpfs -o mode=755,nosuid,size=64m tmpfs "$r/dev"
for d in null zero full random urandom tty; do
	touch "$r/dev/$d"
	mount --bind "/dev/$d" "$r/dev/$d"
done
mkdir "$r/dev/pts" "$r/dev/shm"
mount -t devpts -o newinstance,ptmxmode=0666,mode=620 devpts "$r/dev/pts"
ln -s pts/ptmx "$r/dev/ptmx"
ln -s /proc/self/fd "$r/dev/fd"
for i in 0:stdin 1:stdout 2:stderr; do ln -s "/proc/self/fd/${i%%:*}" "$r/dev/${i##*:}"; done
mount -t tmpfs -o mode=1777,nosuid,nodev tmpfs "$r/dev/shm"
mount -t tmpfs -o mode=755,nosuid,nodev tmpfs "$r/run"
mount -t tmpfs -o mode=1777,nosuid,nodev tmpfs "$r/tmp"
# The developer may have installed coffer there.
mount -t tmpfs -o mode=755 tmpfs "$r/usr/local"
mkdir -p "$r/run/systemd/system" "$r/usr/local/bin"
# what makes no sense here, or touches what is shared with the machine
for u in systemd-udevd.service systemd-sysctl.service systemd-modules-load.service systemd-timesyncd.service \
	systemd-networkd.service systemd-resolved.service systemd-hwdb-update.service console-getty.service \
	getty@.service systemd-remount-fs.service systemd-binfmt.service systemd-random-seed.service \
	systemd-firstboot.service systemd-update-utmp.service ldconfig.service sys-kernel-debug.mount \
	sys-kernel-tracing.mount sys-fs-fuse-connections.mount dev-hugepages.mount dev-mqueue.mount \
	docker.socket docker.service containerd.service podman.socket mariadb.service postgresql.service; do
	ln -sf /dev/null "$r/run/systemd/system/$u"
done
hostname coffer-test
ip link set lo up
cd "$r"
mkdir run/oldroot
pivot_root . run/oldroot
cd /
umount -l /run/oldroot
mount --make-rshared / # systemd skips this in a container, and without it credentials are empty
exec env -i container=coffer-test PATH=/usr/sbin:/usr/bin:/sbin:/bin SYSTEMD_LOG_TARGET=journal \
	/lib/systemd/systemd --system --unit=basic.target --log-level=info --show-status=0 </dev/null >/run/systemd-console.log 2>&1
INNER
echo $BASHPID > "$cg/cgroup.procs"
exec unshare --mount --propagation private --pid --fork --kill-child --uts --ipc --net --cgroup \
	bash "$dir/inner.sh" "$dir"
