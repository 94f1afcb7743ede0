#!/bin/bash
# check.sh BINDINGS checks the syntax and the types of the Objective-C that generate.sh has written. It has the flags of
# gomobile, but a small replacement for Apple's Foundation. It writes temporary files to the current folder.
set -euo pipefail
source=$1/src/gobind
here=$(dirname "$(realpath "$0")")
flags=(-x objective-c -fobjc-arc -fobjc-runtime=ios-13 -fblocks -fmodules -fmodules-cache-path="$PWD/modules"
	-D__GOBIND_DARWIN__ -I"$here" -I"$source" -I"$PWD")

# cgo writes _cgo_export.h, which declares the functions of Go.
CC=clang go tool cgo -objdir "$PWD" -- "${flags[@]}" "$source"/go_*.go "$source"/seq.go "$source"/seq_darwin.go

clang -fsyntax-only -Werror "${flags[@]}" "$source"/Mobile_darwin.m "$source"/Universe_darwin.m
