#!/usr/bin/env bash
# Usage: build.sh FOLDER
# Builds the guest from Debian's packages: vmlinuz, initrd.img and root.img. It installs nothing on this machine.
set -euo pipefail

packages=(
  base-files bash busybox-static coreutils dash diffutils findutils grep libc-bin mawk sed
  iproute2 kmod mount netbase procps udev util-linux
  cryptsetup-bin dmsetup dosfstools e2fsprogs exfatprogs fuse3 mergerfs ntfs-3g
  autofs cifs-utils nfs-kernel-server rsync samba
)

mkdir -p "$1"
cd "$1"
rm -rf work
mkdir -p work/debs/partial work/root/usr/{bin,sbin,lib,lib64} work/initrd/{bin,dev,new}
cd work

# With an empty list of installed packages, apt also fetches all dependencies.
: >status
apt=(apt-get -qq -o APT::Sandbox::User=root -o Debug::NoLocking=1)
"${apt[@]}" -o Dir::State::status="$PWD/status" -o Dir::Cache::archives="$PWD/debs" -o Dir::Cache::pkgcache= \
  install --download-only --yes --no-install-recommends "${packages[@]}" >/dev/null
kernel=$(apt-cache depends linux-image-amd64 | awk '/Depends: linux-image/ {print $2}')
(cd debs && "${apt[@]}" download "$kernel")

for dir in bin sbin lib lib64; do
  ln -s "usr/$dir" "root/$dir"
done
for deb in debs/*.deb; do
  dpkg --fsys-tarfile "$deb" | tar -x -C root --keep-directory-symlink --exclude=./usr/share/{doc,locale,man} \
    --exclude='*/kernel/sound' --exclude='*/kernel/drivers/'{gpu,iio,infiniband/hw,media,net,staging}
done
version=$(ls root/lib/modules)
depmod -b root "$version"

# The scripts of the packages have not run.
ln -sf mawk root/usr/bin/awk
ln -sf /proc/mounts root/etc/mtab
mkdir -p root/{home,host,media,mnt,srv}
printf 'root:x:0:0::/root:/bin/bash\nnobody:x:65534:65534::/:/bin/false\n' >root/etc/passwd
printf 'root:x:0:\ndisk:x:6:\nnogroup:x:65534:\n' >root/etc/group
echo '127.0.0.1 localhost guest' >root/etc/hosts
: >root/etc/fstab

# The first stage only loads the drivers for the root disk and for the folder that the guest shares with the test.
cp root/bin/busybox initrd/bin/
modules=$(modprobe -d root -S "$version" -a --show-depends virtio_pci virtio_blk crc32c_generic ext4 9p 9pnet_virtio |
  awk '$1 == "insmod" && !seen[$2]++ {print $2}')
{
  echo '#!/bin/busybox sh'
  for module in $modules; do
    cp "$module" initrd/
    echo "/bin/busybox insmod /${module##*/} 2>/dev/null"
  done
  cat <<'END'
/bin/busybox mount -t devtmpfs dev /dev
/bin/busybox mount -t ext4 /dev/vda /new
/bin/busybox mount --move /dev /new/dev
/bin/busybox mount -t 9p -o trans=virtio,msize=512000 host /new/host
exec /bin/busybox switch_root /new /bin/bash /host/init.sh
END
} >initrd/init
chmod +x initrd/init
(cd initrd && find . | cpio --quiet -o -H newc) >../initrd.img

mv "root/boot/vmlinuz-$version" ../vmlinuz
mkfs.ext4 -q -O ^has_journal -d root root.img 1500M
mv root.img ..
cd ..
rm -rf work
