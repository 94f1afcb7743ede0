#!/bin/bash
# build.sh CLASSES compiles the Kotlin layer and the examples of the app guide against the classes from ../jvm/build.sh.
# It writes guide.jar and coroutines.jar to $OUT. Run it in the root of the repository.
set -euo pipefail
make -s .cache/kotlin/node_modules/.package-lock.json
kotlin=$PWD/.cache/kotlin/node_modules/kotlin-compiler
cp "$kotlin/lib/kotlinx-coroutines-core-jvm.jar" "$OUT/coroutines.jar"

{
	printf 'import %s\n' 'coffer.*' 'java.io.File' 'mobile.*'
	awk '/^```/ { on = /kotlin/; next } on' docs/how-to/app-backups.md
} >"$OUT/Guide.kt"
bash "$kotlin/bin/kotlinc" -J-XX:TieredStopAtLevel=1 -Werror -include-runtime -cp "$1:$OUT/coroutines.jar" -d "$OUT/guide.jar" \
	appbackup/mobile/kotlin/*.kt "$OUT/Guide.kt" "$(dirname "$0")/Driver.kt"
