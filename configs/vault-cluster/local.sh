#!/bin/bash
# local.sh DIR runs a three-server vault for an app on this computer, until it is interrupted. It needs coffer-vault,
# SoftHSM and openssl. docs/reference/vault-cluster.md shows the same steps for three real servers.
#
#   DIR/group      the text that the app pins
#   DIR/app.pem    the key with which the app's backend signs tickets
#   DIR/operator   the operator keys, for "coffer-vault cluster ... --keys"
#   DIR/vault-N    the data of each server
set -euo pipefail
dir=${1:?usage: local.sh DIR}
read -ra addresses <<<"${ADDRESSES:-127.0.0.1:8471 127.0.0.1:8472 127.0.0.1:8473}"
read -ra metrics <<<"${METRICS:-127.0.0.1:9471 127.0.0.1:9472 127.0.0.1:9473}"

umask 077
mkdir -p "$dir"
[ -e "$dir/app.pem" ] || openssl genpkey -algorithm ed25519 -out "$dir/app.pem"
app=$(openssl pkey -in "$dir/app.pem" -pubout -outform DER | tail -c 32 | od -An -v -tx1 | tr -d ' \n')

pids=()
trap 'kill "${pids[@]}" 2>/dev/null; wait' EXIT
for i in 0 1 2; do
	coffer-vault up --foreground --dir "$dir/vault-$((i + 1))" --address "${addresses[i]}" --listen "${addresses[i]}" \
		--metrics "${metrics[i]}" --app "$app" --max-accounts 1000 &
	pids+=($!)
done

# list_servers prints the name, address and pairing code of each server, as soon as it is ready.
list_servers() {
	for i in 0 1 2; do
		name=vault-$((i + 1))
		until output=$(coffer-vault up --dir "$dir/$name" 2>/dev/null); do
			kill -0 "${pids[i]}"
			sleep 0.2
		done
		echo "$name $(tail -n 1 <<<"$output")"
	done
}
list_servers >"$dir/servers"
[ -s "$dir/group" ] || coffer-vault cluster create --keys "$dir/operator" <"$dir/servers"
rm "$dir/servers"
coffer-vault cluster group --keys "$dir/operator" >"$dir/group"

echo "The vault is running. Pin the text in $dir/group in your app."
wait
