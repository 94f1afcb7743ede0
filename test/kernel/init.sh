# The first process of the guest. It reads numbers from the second serial port. For the number N, it runs the script
# /host/N.sh, and answers with the exit status. Only /home and the USB disks survive a power cut.
export PATH=/usr/local/bin:/usr/sbin:/usr/bin LANG=C.UTF-8 TERM=dumb

mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t tmpfs run /run
mount -t tmpfs tmp /tmp
mount /dev/vdb /home
ln -s /proc/self/fd /dev/fd
echo guest >/proc/sys/kernel/hostname
ip link set lo up

mkdir -p /usr/local/bin
cp /host/coffer /usr/local/bin/
ln -s coffer /usr/local/bin/cofferd
ln -s /bin/true /usr/local/bin/systemctl

modprobe -a xhci_pci usb-storage sd_mod
echo 0 >/sys/module/usb_storage/parameters/delay_use
/lib/systemd/systemd-udevd --daemon

# computer NAME continues with the home folder and the settings of this name.
computer() {
  export HOME=/home/$1 COFFER_CONFIG=/home/$1/.config/coffer/coffer.toml
  mkdir -p "$HOME"
  cd "$HOME"
}

# await COMMAND repeats a command until it succeeds, for at most five minutes.
await() {
  local end=$((SECONDS + 300))
  until "$@"; do
    ((SECONDS < end)) || return 1
    sleep 0.1
  done
}

# usb NAME prints the device of a USB disk.
usb() { echo "/dev/disk/by-id/usb-QEMU_QEMU_HARDDISK_$1-0:0"; }

export -f computer await usb
computer anna

exec 3<>/dev/ttyS1
stty -F /dev/ttyS1 raw -echo
echo 0 >&3
while read -r number <&3; do
  bash -euo pipefail "/host/$number.sh" </dev/null &>"/host/$number.out" 3<&-
  echo $? >&3
done
