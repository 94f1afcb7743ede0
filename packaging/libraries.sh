#!/bin/bash
# libraries.sh [ARCH] unpacks SoftHSM and the libraries that it needs into .cache/libraries/ARCH, unless that folder exists.
# They are the base of the vault's image. apt verifies Debian's signatures, and works in a temporary folder, so this needs
# neither root nor a machine with that architecture.
#
# The packages are Debian 12's, from the mirrors that this machine's apt uses. On another system, such as Ubuntu, set
# DEBIAN_MIRROR to a mirror's address, and DEBIAN_SECURITY_MIRROR unless it is the same address followed by "-security".
set -euo pipefail
cd "$(dirname "$0")/.."
umask 022
arch=${1:-$(go env GOARCH)}
out=$PWD/.cache/libraries/$arch
[[ ! -d $out ]] || exit 0

mkdir -p .cache/libraries
work=$(mktemp -d "$out.XXXXXX")
trap 'rm -rf "$work"' EXIT
cd "$work"
mkdir -p lists/partial all root/var/lib/dpkg/status.d

# The host's settings still apply, because they may name a proxy, but its hooks must not run.
cat >apt.conf <<END
#clear APT::Update;
APT::Sandbox::User "$(id -un)";
Acquire::Languages "none";
Dir { State "$work"; State::status "/dev/null"; Cache "$work"; };
END

# host_mirror LABEL prints the address of the host's first source whose signed release file has that label.
host_mirror() { apt-get -c apt.conf indextargets --format '$(REPO_URI)' "Label: $1" | sed -n 1p; }

if [[ ${DEBIAN_MIRROR:-} ]]; then
	mirror=$DEBIAN_MIRROR
	security=${DEBIAN_SECURITY_MIRROR:-${mirror%/}-security}
else
	# A container usually has no package lists yet. An unrelated source may fail, so only the result counts.
	apt-get -qq -c apt.conf update || true
	mirror=$(host_mirror Debian)
	security=${DEBIAN_SECURITY_MIRROR:-$(host_mirror Debian-Security)}
fi
if [[ ! $mirror || ! $security ]]; then
	echo "libraries.sh: apt reaches no mirror of Debian and its security updates. Set DEBIAN_MIRROR to the address of one." >&2
	exit 1
fi

signed="[signed-by=/usr/share/keyrings/debian-archive-keyring.gpg]"
cat >sources.list <<END
deb $signed $mirror bookworm main
deb $signed $security bookworm-security main
END
cat >>apt.conf <<END
APT { Architecture "$arch"; Architectures "$arch"; };
Dir::Etc { SourceList "$work/sources.list"; SourceParts "-"; };
END
apt-get -qq -c apt.conf update --error-on=any
apt-get -qq -c apt.conf download base-files gcc-12-base libc6 libgcc-s1 libsofthsm2 libssl3 libstdc++6

# Vulnerability scanners read status.d. It also tells users which source code belongs to the image.
for package in *.deb; do
	dpkg-deb --extract "$package" all
	dpkg-deb --field "$package" >"root/var/lib/dpkg/status.d/${package%%_*}"
done
rm -r all/usr/lib/*/gconv
(cd all && cp -a --parents lib* usr/lib etc/os-release usr/share/common-licenses usr/share/doc/*/copyright ../root)
mv -T root "$out"
