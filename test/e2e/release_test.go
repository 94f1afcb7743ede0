//go:build exhaustive

package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"testing"

	"coffer/test/testuser"
)

// TestRelease signs a release, checks it as a user does, and installs its deb on a new Debian.
func TestRelease(t *testing.T) {
	t.Parallel()
	dir, root := t.TempDir(), t.TempDir()
	script := exec.CommandContext(t.Context(), "bash", "-euxc", `
		ssh-keygen -q -t ed25519 -N '' -f key
		echo "coffer namespaces=\"file\" $(cat key.pub)" >signers
		SIGNERS=signers "$TOP/packaging/release.sh" "$PWD/release" "$PWD/key"
		cd release
		ssh-keygen -Y verify -f ../signers -I coffer -n file -s SHA256SUMS.sig <SHA256SUMS
		sha256sum -c SHA256SUMS

		tar -xf "$TOP/.cache/debian.tar" -C "$ROOT"
		cp "coffer_$ARCH.deb" "$ROOT/coffer.deb"
		unshare --mount --pid --fork --kill-child --net bash -euxc 'mount -t proc proc "$ROOT/proc"; exec chroot "$ROOT" env -i HOME=/root PATH=/usr/sbin:/usr/bin:/sbin:/bin bash -euxc "$INSIDE"'`)
	top, err := filepath.Abs("../..")
	must(t, err)
	script.Dir = dir
	script.Env = append(os.Environ(), "TOP="+top, "ROOT="+root, "ARCH="+runtime.GOARCH, "SYSTEMS=linux/"+runtime.GOARCH, "RESTORE=linux/amd64", "FORMATS=deb", `INSIDE=
		apt-get install -y --no-install-recommends /coffer.deb
		mkdir /srv/data /disk
		echo first >/srv/data/letter
		coffer setup --yes --folder /srv/data --target /disk --paper-key /root/paper.key
		coffer backup
		echo second >/srv/data/letter
		coffer restore /srv/data/letter
		grep first /srv/data/letter`)
	if out, err := script.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}

// TestPackagesReproducible: two builds of the same commit are equal.
func TestPackagesReproducible(t *testing.T) {
	t.Parallel()
	testuser.Build(t, "test/again", `VERSION=1.0.0-rc.1 FORMATS="deb rpm" packaging/build.sh "$OUT" coffer-vault
		for file in "$OUT"/*.{deb,rpm}; do cmp "$file" "`+packages(t)+`/${file##*/}"; done`)
}
