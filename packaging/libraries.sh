#!/bin/bash
# libraries.sh [ARCH] unpacks SoftHSM and the libraries that it needs into .cache/libraries/ARCH, unless that folder exists.
# They are the base of the vault's image. apt verifies Debian's signatures, and works in a temporary folder, so this needs
# neither root nor a machine with that architecture.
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
signed="[signed-by=/usr/share/keyrings/debian-archive-keyring.gpg]"
cat >sources.list <<END
deb $signed http://deb.debian.org/debian bookworm main
deb $signed http://deb.debian.org/debian-security bookworm-security main
END

# The host's settings still apply, because they may name a proxy, but its hooks must not run.
cat >apt.conf <<END
#clear APT::Update;
APT { Architecture "$arch"; Architectures "$arch"; Sandbox::User "$(id -un)"; };
Acquire::Languages "none";
Dir { State "$work"; State::status "/dev/null"; Cache "$work"; };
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
