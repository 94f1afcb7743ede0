#!/bin/bash
# build.sh BINDINGS compiles the output of generate.sh for Linux. It writes the program "jvm" and the folder "classes"
# to $OUT. Run it in the root of the repository.
set -euo pipefail
bindings=$1
testdata=$PWD/appbackup/mobile/testdata
jdk=$(dirname "$(dirname "$(realpath "$(command -v javac)")")")

rm -rf "$OUT/classes"
javac -encoding UTF-8 -cp /usr/share/java/sqlite-jdbc.jar -d "$OUT/classes" "$bindings"/java/*/*.java \
	"$testdata"/java/*.java "$testdata"/java/android/*/*.java

# Go compiles a file called *_android.c only for Android.
source=$bindings/src/jvm
rm -rf "$source"
mkdir "$source"
cd "$bindings/src/gobind"
cp ./*.h go_*.go seq.go "$testdata"/jvm/launch.* "$source"
for file in *_android.c *_android.go; do
	cp "$file" "$source/${file/_android/_jni}"
done

# Remove Android's log library, the support for Android's Context, and the empty function main.
cd "$source"
sed -i -e '/-llog/d' -e '/-Werror/d' -e '\#x/mobile/bind/java#d' -e '/^func main() {}/d' seq.go seq_jni.go
cat >flags.go <<END
package main

// #cgo CFLAGS: -D__GOBIND_ANDROID__ -I$testdata/jvm -I$jdk/include -I$jdk/include/linux
// #cgo LDFLAGS: -rdynamic -L$jdk/lib/server -Wl,-rpath,$jdk/lib/server -ljvm
import "C"
END
GOFLAGS="${GOFLAGS:-} -mod=mod" go build -buildvcs=false -o "$OUT/jvm" .
