#!/bin/bash
# This script has made the photos and films in its folder. It needs these packages of Debian 12:
#   ffmpeg 5.1 (with x264 and x265), libheif-examples 1.15, libavif-bin 0.11, libimage-exiftool-perl 12.57
# If a picture is upright, its upper left quarter is red.
set -euo pipefail
cd "$(dirname "$0")"
work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
ffmpeg() { command ffmpeg -loglevel error -y "$@"; }
quarter=drawbox=w=iw/2:h=ih/2:color=red:thickness=fill

# jpeg FILE SIZE FILTERS DATE ORIENTATION
jpeg() {
	ffmpeg -f lavfi -i "mandelbrot=size=$2" -vf "$3" -frames:v 1 -q:v 4 "$1"
	exiftool -quiet -overwrite_original -n -DateTimeOriginal="$4" -ModifyDate="2024:01:02 03:04:05" -Orientation="$5" "$1"
}

# Phones store a portrait on its side, with an orientation.
jpeg turned.jpg 480x640 "$quarter,transpose=cclock" "2018:05:04 12:00:00" 6

# This heif-enc cannot store an orientation.
jpeg "$work/portrait.jpg" 720x960 "$quarter" "2019:10:06 12:00:00" 1
heif-enc --quality 45 --thumb 320 -o portrait.heic "$work/portrait.jpg"

jpeg "$work/landscape.jpg" 960x720 "$quarter" "2019:12:24 12:00:00" 1
heif-enc --quality 45 -o landscape.heic "$work/landscape.jpg"

jpeg "$work/android.jpg" 960x720 "$quarter" "2020:07:01 12:00:00" 1
avifenc --speed 8 --min 10 --max 20 "$work/android.jpg" android.avif

# film FILE DATE OPTION...
film() {
	ffmpeg -f lavfi -i testsrc2=size=480x270:rate=10 -f lavfi -i sine -t 1 -vf "$quarter" -pix_fmt yuv420p \
		-c:a aac -b:a 24k -metadata "creation_time=$2" "${@:3}" "$1"
}
film h264.mp4 2021-08-15T12:00:00Z -c:v libx264 -crf 32
film hevc.mov 2022-03-03T12:00:00Z -c:v libx265 -crf 32 -tag:v hvc1 -x265-params log-level=error
