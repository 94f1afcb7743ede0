// Package kernel tests coffer in a guest with Debian's kernel: with USB disks that are pulled, with power cuts, and
// with real shares. The tests need the build tag kernel. Run them with "make test-kernel".
//
// build.sh makes the guest from Debian's packages. init.sh is its first process, and runs the shell commands of the
// tests. The guest has no network device. QEMU emulates its processor, because KVM hangs inside some virtual machines.
// Where KVM works, the variable ACCEL=kvm makes the tests much faster.
package kernel
