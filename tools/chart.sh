#!/usr/bin/env bash
# chart.sh reads the output of bench-backup, bench-s3 and bench-takeover, and prints the README's chart as SVG.
set -euo pipefail
results=$(cat)

# bar LABEL NAME prints a row of data. The gateway's benchmark reports speeds, which become times like the others.
bar() {
	awk -v label="$1" -v name="$2" '
		$1 == "ratio" && $2 == name { value = name ~ /speed/ ? 1 / $3 : $3 }
		END {
			if (!value) { print "chart: no result for " name > "/dev/stderr"; exit 1 }
			printf "\"%s\" %f\n", label, value
		}' <<<"$results"
}

# panel TITLE COMMAND... plots the bars that a command prints. They start at gnuplot's variable "origin".
panel() {
	echo "set title '$1'"
	echo '$bars << END'
	"${@:2}"
	echo END
	echo 'set yrange [|$bars| - 0.4 : -0.6]'
	echo "plot \$bars using 2:0:(origin):2:(\$0 - 0.3):(\$0 + 0.3):(color(\$2)):ytic(1) with boxxyerror linecolor rgb variable, \\"
	echo "\$bars using (\$2 > origin ? \$2 : origin):0:(sprintf(figure, \$2)) with labels left offset 0.5, 0"
}

loopback() {
	for files in large small; do
		bar "$files files: first backup" $files/first/wall
		bar "no changes" $files/unchanged/wall
		bar "restore" $files/restore/wall
		bar "prune" $files/prune/wall
	done
}

slow_link() {
	bar "first backup" cloud/first/wall
	bar "one changed file" cloud/change/wall
	bar "no changes" cloud/unchanged/wall
	bar "restore everything" cloud/restore/wall
	bar "restore one file" cloud/one-file/wall
	bar "list 200 snapshots" cloud/list/wall
}

gateway() {
	for size in 1GiB 1MiB 4KiB; do
		bar "PUT ${size:0:1} ${size:1}" "put-$size/speed-over-$1"
		bar "GET ${size:0:1} ${size:1}" "get-$size/speed-over-$1"
	done
}

distant() {
	for name in "put:PUT" "uncached-get:first GET" "cached-get:cached GET"; do
		bar "${name#*:}, 1 client" "20ms/${name%:*}-1/speed-over-minio"
		bar "128 clients" "20ms/${name%:*}-128/speed-over-minio"
	done
}

takeover() {
	bar "until it serves objects" takeover/keyed-requests/seconds
	bar "until it lists them" takeover/listings/seconds
}

script=$(
	set -e
	cat <<-'END'
		set terminal svg size 880, 640 font 'Helvetica,12' background 'white' noenhanced
		set multiplot layout 3, 2 title 'Time taken by coffer, divided by that of the other tool (lower is faster)'
		set logscale x 2
		set xrange [0.01 : 8]
		set xtics ('1/32' 0.03125, '1/8' 0.125, '1/2' 0.5, '1' 1, '2' 2, '4' 4) scale 0
		set ytics scale 0
		set border 1
		set grid xtics
		set lmargin 22
		set style fill solid noborder
		unset key
		origin = 1
		figure = '%.2f'
		color(ratio) = ratio > 1 ? 0xd9822b : 0x2f7d6d
	END
	panel "Backups / restic, on loopback" loopback
	panel "Backups / restic, on a slow link" slow_link
	panel "Gateway / rclone serve s3 with crypt" gateway rclone
	panel "Gateway / plain MinIO, on loopback" gateway minio
	panel "Gateway / plain MinIO, 4 KiB at 20 ms" distant
	cat <<-'END'
		unset logscale
		set xrange [0 : 90]
		set xtics 30
		origin = 0
		figure = '%.0f s'
		color(seconds) = 0x5b7a99
	END
	panel "Takeover of a million objects, simulated provider" takeover
)
gnuplot <<<"$script"
