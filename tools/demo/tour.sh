#!/bin/bash
# tour.sh [--keep] is "make demo". It runs the whole system in a temporary folder, prints each command with its output,
# and verifies the results. With --keep, the system then runs until Ctrl-C. coffer, coffer-vault, minio and rclone must be
# in PATH.
#
# TestDemo compares everything that it prints with test/e2e/testdata/demo.txt. To update that file:
#
#	go test ./test/e2e -run 'TestDemo$' -update
set -euo pipefail
source "$(dirname "$0")/common.sh"
repository=$(realpath "$(dirname "$0")/../..")

bold='' plain=''
if [[ -t 1 && ! ${NO_COLOR:-} && ${TERM:-dumb} != dumb ]]; then
	bold=$'\e[1m' plain=$'\e[0m'
fi

# step HEADING LINE... starts a part of the story.
step() {
	printf '\n%s\n' "$bold$1$plain"
	printf '%s\n' "${@:2}"
}

# use COMPUTER makes the following commands run on that computer, which is a home folder of its own.
use() {
	computer=$1
	mkdir -p "$work/$computer"
	cd "$work/$computer"
	shell=("${apart[@]}" "HOME=$PWD" "COFFER_CONFIG=$PWD/.config/coffer/coffer.toml" "RCLONE_CONFIG=$work/rclone.conf"
		AWS_ACCESS_KEY_ID=anna "AWS_SECRET_ACCESS_KEY=$provider_secret"
		MINIO_ROOT_USER=anna "MINIO_ROOT_PASSWORD=$provider_secret" MINIO_BROWSER=off MINIO_UPDATE=off
		bash --norc -o pipefail)
}

# run COMMAND runs a command line that the reader need not see.
run() { "${shell[@]}" -c "$1" </dev/null; }

prompt() { echo "  $computer\$ $bold$1$plain"; }

# give_up MESSAGE ends the demo with the details that it has withheld.
give_up() {
	echo >&2
	(cd "$work" && tail --verbose --lines 20 logs/* last-command) >&2
	fail "$1"
}

# show COMMAND [FILTER...] prints a command line, runs it, and prints its output through the filter. The command must
# exit with $status, which is 0 by default.
show() {
	local command=$1 got=0
	shift
	prompt "$command"
	run "$command" 2>&1 | tee "$work/last-command" | "${@:-cat}" | sed --unbuffered 's/^/  /' || got=$?
	[[ $got == "${status:-0}" ]] || give_up "the last command has not had the expected result"
}

# only PATTERN is a filter for show that shortens the output to the matching lines.
only() { grep --line-buffered -E "$1"; }

# samples is a filter for show that shortens a listing of the target to the largest object of three kinds.
samples() {
	local listing kind
	listing=$(sort -rn)
	for kind in /packs/ /snapshots/ ' s3/'; do
		grep -m 1 "$kind" <<<"$listing" | sed -E 's/([0-9a-z]{12})[0-9a-z.]{8,}/\1…/g'
	done
	echo '[...]'
}

# verify WHAT COMMAND checks a result that the reader need not see.
verify() { run "$2" >"$work/last-command" 2>&1 || give_up "could not verify $1"; }

# await WHAT COMMAND repeats a command line until it succeeds.
await() {
	local deadline=$((SECONDS + 120))
	until run "$2" >"$work/last-command" 2>&1; do
		((SECONDS < deadline)) || give_up "waited two minutes for $1"
		sleep 0.2
	done
}

# start NAME COMMAND prints a command line and runs it in the background.
declare -A pid
start() {
	prompt "$2 &"
	"${tethered[@]}" "${shell[@]}" -c "exec $2" >"$work/logs/$1" 2>&1 &
	pid[$1]=$!
}

# next_address sets $address to an unused one. The ports are below those that Linux assigns, and depend on the process ID
# so that two demos do not choose the same.
port=$((20000 + $$ % 1200 * 10))
next_address() {
	port=$((port + 1))
	while (: <>"/dev/tcp/127.0.0.1/$port") 2>/dev/null; do
		port=$((port + 1))
	done
	address=127.0.0.1:$port
}

# add_remote NAME ENDPOINT ACCESS_KEY SECRET_KEY tells rclone about an S3 server.
add_remote() {
	printf '[%s]\ntype = s3\nprovider = Other\nendpoint = %s\naccess_key_id = %s\nsecret_access_key = %s\n' "$@" >>"$work/rclone.conf"
}

# describe is a command line that lists the documents with their metadata and checksums.
describe='cd Documents && { find . -printf "%p %M %T@\n" && find . -type f -exec sha256sum {} +; } | sort'

create_work_folder
mkdir "$work/logs"
provider_secret=$(od -An -N16 -tx1 /dev/urandom | tr -d ' ')
password=walrus-pickle-lantern-orbit

cat <<END

coffer encrypts data before it leaves your computer. It has three parts: continuous backups, an S3
gateway for applications, and a vault that gives you the encryption key back for your password, but
allows only ten guesses. This is Anna's story. Its commands really run, and long output is shortened.
END

step "1. Start the servers" \
	"MinIO plays a storage provider that Anna does not trust. The vault is three servers, with SoftHSM in" \
	"place of security hardware. Their operator connects them with the pairing codes that they print."
use servers
next_address
target=http://$address/backups
add_remote provider "http://$address" anna "$provider_secret"
start minio "minio server --address $address storage"
declare -A vault
for name in vault-1 vault-2 vault-3; do
	next_address
	vault[$name]="coffer-vault up --foreground --dir $name --listen $address"
	start $name "${vault[$name]}"
done
for name in vault-1 vault-2 vault-3; do
	await "$name" "[[ -d $name ]] && code=\$(coffer-vault up --dir $name | tail -n 1) && echo $name \$code >>pairing-codes"
done
await MinIO "rclone mkdir --retries 1 --low-level-retries 1 provider:backups"
show "coffer-vault cluster create --keys operator < pairing-codes" only '^✓'
show "coffer-vault cluster invite Anna --keys operator > invitation"

step "2. Backups: the service watches a folder" \
	"Anna gets two ways to recover her key: a paper key to print, and a password. The password works only" \
	"with her card, which has the vault's addresses and a secret code. Changes are backed up in seconds."
use laptop
mv ../servers/invitation .
mkdir Documents
cp -r "$repository/docs" Documents/manual
echo "Dear Ben," >Documents/letter.txt
printf 'month,rent\nJanuary,900\n' >Documents/budget.csv
show "coffer setup --yes --folder Documents --target $target \\
            --paper-key key.txt --vault invitation --password-file - <<< $password" only '^✓ (Hello|Your card)'
run "coffer password --card >../card.txt"
start service "coffer service"
await "the first backup" "coffer restore Documents/letter.txt --to -"
show "echo 'see you on Friday.' >> Documents/letter.txt"
await "the backup of the change" "coffer restore Documents/letter.txt --to - | cmp - Documents/letter.txt"
show "coffer history"
await "a good status" "coffer status"
show "coffer status" only '^✓'

step "3. S3 gateway: an application stores an object" \
	"The same service is an S3 server that encrypts what it passes on to the provider. The application" \
	"here is rclone, in which \"gateway:\" stands for this server, and \"provider:\" for MinIO."
next_address
show "coffer s3 on --listen $address" only '^✓'
show "coffer s3 add invoices" only '^✓|^  (Endpoint|Access key) '
gateway=http://$address
gateway_secret=$(run 'eval "$(coffer s3 env --key invoices)" && echo "$AWS_SECRET_ACCESS_KEY"')
add_remote gateway "$gateway" invoices "$gateway_secret"
invoice="Ben owes Anna 120 euros."
show "echo '$invoice' | rclone rcat gateway:invoices/march.txt"
verify "the object" "rclone cat gateway:invoices/march.txt | grep -Fx '$invoice'"
await "a backup of the new bucket and its settings" "coffer history | grep /s3/invoices"

step "4. What the provider sees" \
	"Anna has files and an object. The provider has neither their names nor their contents."
show "ls -mp Documents"
show "rclone ls gateway:invoices"
show "rclone ls provider:backups" samples
status=1 show "rclone cat provider:backups | grep -c -e 'Dear Ben' -e 'Ben owes' -e letter.txt -e march.txt"
printf '%s\n' "Dear Ben" "$invoice" Documents letter.txt budget.csv invoices march.txt "$password" >../secrets
verify "that the provider can read nothing" \
	"rclone ls provider:backups >../seen && rclone cat provider:backups >>../seen && ! grep -aoFf ../secrets ../seen"

step "5. Vault: the laptop is lost, and one vault server is down" \
	"Anna has only her card, her password and her login at the provider. The two remaining servers count" \
	"each guess before they answer it. Ten wrong ones would lock the password, leaving only the paper key."
run "$describe" >../documents
crash "${pid[service]}"
use servers
prompt "kill -KILL ${pid[vault-1]}    # vault-1"
crash "${pid[vault-1]}"
use new-laptop
rm -r ../laptop
mv ../card.txt .
recover="coffer recover --yes --target $target --card card.txt \\
                --password-file - <<<"
status=12 show "$recover walrus-pickle" only '^✗'
show "$recover $password" only '^✓'
verify "the recovered files" "($describe) | diff ../documents -"
show "cat Documents/letter.txt"

step "6. The new laptop takes over" \
	"All files have their old contents, permissions and times. The application gets its object back, too." \
	"Only one gateway may run at a time. If the lost laptop's were still running, it would notice and stop."
start service "coffer service"
await "the service" "coffer web --print"
show "coffer s3 on --yes" only '^✓|waits'
show "rclone cat gateway:invoices/march.txt"
verify "the recovered object" "rclone cat gateway:invoices/march.txt | grep -Fx '$invoice'"

if [[ ${1:-} != --keep ]]; then
	step "What to try next" \
		"  Explore this system and its web UI:   make demo KEEP=1" \
		"  See the web UI with your own files:   make demo FOLDER=~/Documents" \
		"  Make a real backup:                   docs/tutorial.md" ""
	exit
fi

use servers
start vault-1 "${vault[vault-1]}" >/dev/null
await "the stopped vault server" "coffer-vault cluster status --keys operator"
use new-laptop
await "a check that has reached all servers" "coffer friends --json | grep -c '\"online\": true' | grep -x 3"
(umask 077 && printf '#!/bin/bash\ncd %q && exec %s "$@"\n' "$PWD" "${shell[*]@Q}" >../shell)
chmod u+x ../shell
step "The system keeps running, with all three vault servers" \
	"  Watched folder   $PWD/Documents" \
	"  S3 gateway       $gateway, region us-east-1, bucket invoices" \
	"  Access key       invoices" \
	"  Secret key       $gateway_secret" \
	"  Password         $password" \
	"  Command line     $work/shell" \
	"                   There, try \"coffer status\" or \"coffer password --try\"."
if ((EUID == 0)); then
	echo "For root, the web UI shows commands instead of buttons. Run them in that command line, without sudo."
fi
offer_links run "coffer web --print"
