#!/bin/bash
# cluster.sh COMMAND... runs a command on a new Kubernetes node, which has namespaces of its own and ends with the command.
# It needs root, cgroup v1 and what "make test-kubernetes" provides. The logs stay in .cache/kubernetes-logs.
set -euo pipefail
repo=$(realpath "$(dirname "$0")/../..")
logs=$repo/.cache/kubernetes-logs
node=10.99.0.1
export PATH=$repo/.cache/kubernetes/bin:$PATH

# hierarchies prints the mount point of each cgroup hierarchy, this process's path in it, and its controllers, if any.
hierarchies() {
	while IFS=: read -r _ controllers path; do
		name=${controllers#name=}
		echo "/sys/fs/cgroup/${name:-unified} $path $controllers"
	done </proc/self/cgroup
}

# outside runs this script again in new namespaces. The kubelet rearranges the cgroups that it sees, so it gets a subtree.
outside() {
	if [ ! -d /sys/fs/cgroup/cpuset ]; then
		echo "cluster.sh needs cgroup v1: boot with systemd.unified_cgroup_hierarchy=0" >&2
		exit 1
	fi
	rm -rf "$logs"
	mkdir -p "$logs"
	CLUSTER_DATA=$(mktemp -d /var/tmp/coffer-kubernetes.XXXXXX)
	export CLUSTER_DATA
	groups=()
	trap clean_up EXIT

	while read -r mount path _; do
		group=$mount$path/coffer-kubernetes-$$
		mkdir "$group"
		groups+=("$group")
		if [ -e "$group/cpuset.cpus" ]; then
			cat "$group/../cpuset.cpus" >"$group/cpuset.cpus"
			cat "$group/../cpuset.mems" >"$group/cpuset.mems"
		fi
	done < <(hierarchies)

	(
		for group in "${groups[@]}"; do
			echo "$BASHPID" >"$group/cgroup.procs"
		done
		exec unshare --net --mount --pid --uts --ipc --cgroup --fork --kill-child --mount-proc "$0" "$@"
	)
}

clean_up() {
	# A cgroup stays busy for a moment after its last process has ended.
	for group in "${groups[@]}"; do
		for _ in $(seq 100); do
			find "$group" -depth -type d -exec rmdir {} + 2>/dev/null && continue 2
			sleep 0.1
		done
		echo "cluster.sh could not remove $group" >&2
	done
	rm -rf --one-file-system "$CLUSTER_DATA"
}

# isolate hides everything of the host that Kubernetes would change.
isolate() {
	hostname node
	mount --make-rprivate /
	mkdir lib log etc etcwork sysctl
	for dir in /run /opt /usr/libexec; do
		mount -t tmpfs tmpfs $dir
	done
	mount --bind lib /var/lib
	mount --bind log /var/log
	mount -t overlay overlay -o "lowerdir=/etc,upperdir=$PWD/etc,workdir=$PWD/etcwork" /etc
	rm -rf /etc/resolv.conf /etc/kubernetes /etc/cni
	touch /etc/resolv.conf

	mount -t sysfs sysfs /sys
	mount -t tmpfs tmpfs /sys/fs/cgroup
	while read -r mount _ controllers; do
		mkdir "$mount"
		case $controllers in
		'') mount -t cgroup2 none "$mount" ;;
		name=*) mount -t cgroup -o "none,$controllers" none "$mount" ;;
		*) mount -t cgroup -o "$controllers" none "$mount" ;;
		esac
	done < <(hierarchies)

	# The kubelet would set these for the WHOLE HOST, so it sees copies that already have the values it wants.
	for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
		kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
		copy=sysctl/$(basename "${setting%=*}")
		echo "${setting#*=}" >"$copy"
		mount --bind "$copy" "/proc/sys/${setting%=*}"
	done
	mount --make-rshared /

	ip link set lo up
	ip link add cni0 address 02:00:00:00:00:01 type bridge
	ip address add $node/24 dev cni0
	ip link set cni0 up
	ip route add default dev cni0
	echo 1 >/proc/sys/net/ipv4/ip_forward
}

# start PROGRAM ARGUMENT... runs a program in the background.
start() { "$@" >"$logs/$1.log" 2>&1 & }

# await COMMAND... repeats a command until it succeeds.
await() {
	local deadline=$((SECONDS + 300))
	until "$@" >"$logs/await.log" 2>&1; do
		if ((SECONDS > deadline)); then
			echo "cluster.sh: \"$*\" keeps failing; see $logs" >&2
			exit 1
		fi
		sleep 0.5
	done
}

# start_runtime starts containerd, and loads the images without a registry. busybox serves as the pause image.
start_runtime() {
	mkdir -p /etc/cni/net.d
	cat >/etc/cni/net.d/pods.conflist <<-EOF
		{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "bridge", "bridge": "cni0", "isGateway": true,
		 "ipam": {"type": "host-local", "subnet": "10.99.0.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}]}
	EOF
	cat >containerd.toml <<-EOF
		version = 2
		[plugins."io.containerd.grpc.v1.cri"]
		sandbox_image = "docker.io/library/pause:latest"
		restrict_oom_score_adj = true # needs no CAP_SYS_RESOURCE
		disable_apparmor = true
		[plugins."io.containerd.grpc.v1.cri".cni]
		bin_dir = "/usr/lib/cni"
	EOF
	start containerd --config containerd.toml

	tar -chf layer.tar -C /bin busybox
	cat >config.json <<-EOF
		{"architecture": "amd64", "os": "linux",
		 "config": {"Entrypoint": ["/busybox", "sh", "-c", "trap exit TERM; /busybox sleep 999999 & wait"]},
		 "rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum <layer.tar | cut -c-64)"]}}
	EOF
	echo '[{"Config": "config.json", "RepoTags": ["pause:latest"], "Layers": ["layer.tar"]}]' >manifest.json
	tar -cf pause.tar config.json manifest.json layer.tar
	await ctr version
	for image in pause.tar "$repo/dist/coffer_image_amd64.tar"; do
		ctr --namespace k8s.io images import "$image" >>"$logs/images.log"
	done
}

start_kubernetes() {
	local pki=/etc/kubernetes/pki
	cat >kubeadm.yaml <<-EOF
		apiVersion: kubeadm.k8s.io/v1beta4
		kind: InitConfiguration
		localAPIEndpoint: {advertiseAddress: $node}
		nodeRegistration: {name: node, criSocket: "unix:///run/containerd/containerd.sock"}
		---
		apiVersion: kubeadm.k8s.io/v1beta4
		kind: ClusterConfiguration
		kubernetesVersion: $(kubeadm version -o short | sed 's/[-+].*//')
		encryptionAlgorithm: ECDSA-P256
	EOF
	for phase in certs kubeconfig; do
		kubeadm init phase $phase all --config kubeadm.yaml >>"$logs/kubeadm.log" 2>&1
	done
	export KUBECONFIG=/etc/kubernetes/super-admin.conf KUBECACHEDIR=$PWD/cache

	start etcd --data-dir etcd
	start kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address $node --service-cluster-ip-range 10.96.0.0/16 \
		--client-ca-file $pki/ca.crt --tls-cert-file $pki/apiserver.crt --tls-private-key-file $pki/apiserver.key \
		--authorization-mode RBAC --service-account-issuer https://kubernetes.default.svc \
		--service-account-key-file $pki/sa.pub --service-account-signing-key-file $pki/sa.key \
		--kubelet-client-certificate $pki/apiserver-kubelet-client.crt --kubelet-client-key $pki/apiserver-kubelet-client.key \
		--kubelet-preferred-address-types InternalIP
	await kubectl get --raw /readyz
	start kube-controller-manager --kubeconfig $KUBECONFIG --leader-elect=false \
		--service-account-private-key-file $pki/sa.key --root-ca-file $pki/ca.crt
	start kube-scheduler --kubeconfig $KUBECONFIG --leader-elect=false

	cat >kubelet.yaml <<-EOF
		apiVersion: kubelet.config.k8s.io/v1beta1
		kind: KubeletConfiguration
		authentication: {x509: {clientCAFile: $pki/ca.crt}, webhook: {enabled: false}}
		authorization: {mode: AlwaysAllow}
		cgroupDriver: cgroupfs
		failCgroupV1: false
		failSwapOn: false
		oomScoreAdj: 0
		maxOpenFiles: 20000
		imageGCHighThresholdPercent: 100
		evictionHard: {memory.available: 100Mi}
	EOF
	start kubelet --config kubelet.yaml --kubeconfig $KUBECONFIG --node-ip $node

	# Without the zeros, kube-proxy would change the host's limits for connection tracking.
	start kube-proxy --kubeconfig $KUBECONFIG --cluster-cidr 10.99.0.0/24 --oom-score-adj 0 \
		--conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0
	await kubectl wait node/node --for condition=Ready
	await kubectl get serviceaccount default
}

# Only the first process of a new PID namespace may go on.
if [ $$ != 1 ] || [ -z "${CLUSTER_DATA:-}" ]; then
	outside "$@"
	exit
fi

unset http_proxy https_proxy HTTP_PROXY HTTPS_PROXY AWS_CA_BUNDLE
cd "$CLUSTER_DATA"
isolate
start_runtime
start_kubernetes
cd "$OLDPWD"
CLUSTER_NODE=$node "$@"
