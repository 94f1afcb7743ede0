#!/usr/bin/env bash
# rest.sh RESULTS BINARY ARG... runs a test binary without the tests that a short run has already passed in full. It is
# meant for "go test -exec". RESULTS is that run's output of "go test -json".
#
# A test behaves differently in a short run only if it calls need.Short, which gives it the attribute "short".
set -euo pipefail
results=$1
binary=$2
shift 2

passed=$(jq --null-input --raw-output --arg package "$(go list -find .)" '
	[inputs | select(.Package == $package and .Test)]
	| map(select(.Action == "pass" and (.Test | contains("/") | not)).Test)
	- map(select(.Action == "attr" and .Key == "short").Test | split("/")[0])
	| join("|")' "$results")
exec "$binary" -test.skip="^($passed)\$" "$@"
