#!/bin/bash
# cluster.sh run COMMAND... starts Kubernetes with the workers w1, w2 and w3, runs the command beside the control plane,
# and removes everything. Try "cluster.sh run bash". KUBERNETES_TOOLS names the directory that install.sh has filled.
# The command may use:
#
#	cluster.sh power_off WORKER   cuts the worker's link, and kills its processes
#	cluster.sh power_on WORKER
#
# The cluster has its own network, mount and process namespaces. No packet can leave, and no process can outlive it.
#
#	198.18.0.1      the control plane and CoreDNS
#	198.18.0.1N     worker N, whose pods are in 198.19.N.0/24
#	198.18.1.N      hostN.example.test, for the command's own servers
#	198.18.2.0/24   Services
set -euo pipefail
script=$(realpath "$0")
workers=(w1 w2 w3)
control=198.18.0.1

daemon() { "$@" >>"$1.log" 2>&1 </dev/null & }

wait_for() {
	local deadline=$((SECONDS + 300)) output
	until output=$("$@" 2>&1); do
		if ((SECONDS > deadline)); then
			find "$CLUSTER_DIR" -maxdepth 2 -name '*.log' -exec tail -v -n 10 {} +
			echo "Kubernetes did not start. $*: $output"
			exit 1
		fi >&2
		sleep 1
	done
}

run() {
	CLUSTER_DIR=$(mktemp -d /var/tmp/modmirror-kubernetes-XXXXXX)
	export CLUSTER_DIR KUBECONFIG=$CLUSTER_DIR/kubeconfig PATH=${KUBERNETES_TOOLS:?}/bin:$PATH
	export KUBECACHEDIR=$CLUSTER_DIR/cache
	unset {HTTP,HTTPS,ALL}_PROXY {http,https,all}_proxy

	trap clean_up EXIT
	setpriv --pdeathsig KILL unshare --net --mount-proc --pid --fork --kill-child "$script" run_inside "$@"
}

clean_up() {
	find /sys/fs/cgroup -depth -type d -path "*/${CLUSTER_DIR##*/}-w*" -delete 2>/dev/null || true
	rm -rf --one-file-system "$CLUSTER_DIR"
}

run_inside() {
	(
		cd "$CLUSTER_DIR"
		create_network
		create_pause_image
		start_control_plane
		for worker in "${workers[@]}"; do power_on "$worker"; done
		wait_for kubectl wait --for=condition=Ready node "${workers[@]}"
	)

	# This shell stays the first process, and reaps the orphans.
	"$@" || exit
}

create_network() {
	printf '%s\n' "nameserver $control" 'search cluster.local' 'options ndots:5' >resolv.conf
	mount -t tmpfs tmpfs /run
	local resolver
	resolver=$(realpath -m /etc/resolv.conf)
	[[ $resolver != /run/* ]] || install -D /dev/null "$resolver"
	mount --bind resolv.conf "$resolver"

	ip -batch - <<-END
		link set lo up
		address add 198.18.1.0/24 dev lo
		link add switch up type bridge
		address add $control/24 dev switch
		route add 198.18.2.0/24 dev switch
	END
	# The control plane's own kube-proxy must not filter the traffic between workers.
	[ ! -d /proc/sys/net/bridge ] || echo 0 >/proc/sys/net/bridge/bridge-nf-call-iptables

	for n in 1 2 3; do
		ip -batch - <<-END
			netns add w$n
			link add w$n master switch type veth peer name eth0 netns w$n
			route add 198.19.$n.0/24 via $control$n
		END
		ip -netns w$n -batch - <<-END
			link set lo up
			link set eth0 up
			address add $control$n/24 dev eth0
			route add default via $control
		END
		for other in $((n % 3 + 1)) $(((n + 1) % 3 + 1)); do
			ip -netns w$n route add 198.19.$other.0/24 via $control$other
		done
	done
}

# Each pod has a container that only holds its namespaces. Its image usually comes from a registry.
create_pause_image() {
	tar -C /bin -hcf layer busybox
	cat >image.json <<-END
		{"os": "linux", "architecture": "$(go env GOHOSTARCH)", "config": {"Cmd": ["/busybox", "sleep", "1000000"]},
		"rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum <layer | cut -c1-64)"]}}
	END
	echo '[{"Config": "image.json", "Layers": ["layer"], "RepoTags": ["localhost/pause:1"]}]' >manifest.json
	tar -cf pause.tar layer image.json manifest.json
}

start_control_plane() {
	openssl req -x509 -nodes -newkey rsa:2048 -subj /O=system:masters/CN=admin -addext subjectAltName=IP:$control \
		-keyout admin.key -out admin.crt 2>openssl.log
	install -m 600 /dev/stdin kubeconfig <<-END
		current-context: test
		contexts: [{name: test, context: {cluster: test, user: admin}}]
		clusters: [{name: test, cluster: {server: "https://$control:6443", certificate-authority: $PWD/admin.crt}}]
		users: [{name: admin, user: {client-certificate: $PWD/admin.crt, client-key: $PWD/admin.key}}]
	END

	daemon etcd --data-dir /run/etcd
	wait_for etcdctl endpoint health
	daemon kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address $control \
		--tls-cert-file admin.crt --tls-private-key-file admin.key --client-ca-file admin.crt \
		--service-account-issuer test --service-account-key-file admin.key --service-account-signing-key-file admin.key \
		--service-cluster-ip-range 198.18.2.0/24 --kubelet-preferred-address-types InternalIP \
		--feature-gates PodTopologyLabelsAdmission=true
	wait_for kubectl get --raw /readyz

	daemon kube-controller-manager --kubeconfig kubeconfig --leader-elect=false --secure-port 0
	daemon kube-scheduler --kubeconfig kubeconfig --leader-elect=false --secure-port 0
	start_proxy w1

	# The cache times are those of kubeadm.
	cat >Corefile <<-'END'
		cluster.local {
			kubernetes {
				kubeconfig kubeconfig test
				ttl 30
			}
			cache 30
		}
		. {
			template IN A {
				match ^host([0-9]+)[.]example[.]test[.]$
				answer "{{ .Name }} 30 IN A 198.18.1.{{ index .Match 1 }}"
				fallthrough
			}
			template ANY ANY {
				rcode NXDOMAIN
			}
		}
	END
	daemon coredns
}

# kube-proxy can exit when a test deletes its Node. The zeros keep it from changing settings of the whole machine.
start_proxy() {
	until kube-proxy --kubeconfig "$KUBECONFIG" --hostname-override "$1" --cluster-cidr 198.19.0.0/16 \
		--oom-score-adj=0 --conntrack-{max-per-core,tcp-timeout-established,tcp-timeout-close-wait}=0; do
		sleep 5
	done >>kube-proxy.log 2>&1 </dev/null &
}

power_on() {
	mkdir -p "$CLUSTER_DIR/$1"
	cd "$CLUSTER_DIR/$1"
	ip link set "$1" up
	daemon ip netns exec "$1" unshare --uts --cgroup --mount-proc --pid --fork --kill-child "$script" run_worker "$1"
	echo $! >pid
}

power_off() {
	ip link set "$1" down
	kill -KILL "$(cat "$CLUSTER_DIR/$1/pid")"
}

# isolate_worker CGROUP gives the kubelet its own directories, and cgroups below those of the caller.
isolate_worker() {
	mount -t tmpfs tmpfs /run
	mkdir -p lib log
	mount --bind lib /var/lib
	mount --bind log /var/log

	mount -t tmpfs tmpfs /sys/fs/cgroup
	local controllers dir
	for controllers in $(cut -d: -f2 /proc/self/cgroup); do
		dir=/sys/fs/cgroup/${controllers#name=}
		mkdir "$dir"
		mount -t cgroup -o "${controllers/name=/none,name=}" cgroup "$dir"
		mkdir -p "$dir/$1"
	done
	cp /sys/fs/cgroup/cpuset/cpuset.{cpus,mems} "/sys/fs/cgroup/cpuset/$1"

	# The kubelet writes to these settings of the whole machine, so it gets copies.
	local setting copy
	for setting in /proc/sys/{vm/{overcommit_memory,panic_on_oom},kernel/{panic,panic_on_oops,keys/root_max*}}; do
		[ -e "$setting" ] || continue
		copy=$(mktemp -p /run)
		cat "$setting" >"$copy"
		mount --bind "$copy" "$setting"
	done
	mount --make-rshared /
}

run_worker() {
	local n=${1#w} cgroup=${CLUSTER_DIR##*/}-$1
	hostname "$1"
	isolate_worker "$cgroup"

	cat >pods.conflist <<-END
		{"name": "pods", "cniVersion": "0.4.0", "plugins": [{"type": "ptp",
		"ipam": {"type": "host-local", "subnet": "198.19.$n.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}]}
	END
	install -D pods.conflist /run/net.d/pods.conflist
	cat >containerd.toml <<-END
		version = 2
		disabled_plugins = ["io.containerd.internal.v1.opt"]
		[grpc]
		address = "$PWD/containerd.sock"
		[plugins."io.containerd.grpc.v1.cri"]
		cni = {conf_dir = "/run/net.d", bin_dir = "/usr/lib/cni"}
		restrict_oom_score_adj = true
		sandbox_image = "localhost/pause:1"
	END
	daemon containerd --config containerd.toml
	wait_for ctr --address containerd.sock --namespace k8s.io images import ../pause.tar

	cat >kubelet.yaml <<-END
		apiVersion: kubelet.config.k8s.io/v1beta1
		kind: KubeletConfiguration
		containerRuntimeEndpoint: unix://$PWD/containerd.sock
		cgroupRoot: /$cgroup
		clusterDomain: cluster.local
		clusterDNS: [$control]
		resolvConf: ""
		authentication: {webhook: {enabled: false}, anonymous: {enabled: true}}
		authorization: {mode: AlwaysAllow}
		volumePluginDir: /run/volume-plugins
		oomScoreAdj: 0
		# The state of the machine must not stop a pod.
		failSwapOn: false
		evictionHard: {nodefs.available: 0%}
		imageGCHighThresholdPercent: 100
	END
	daemon kubelet --kubeconfig "$KUBECONFIG" --config kubelet.yaml --node-ip "$control$n" \
		--node-labels "topology.kubernetes.io/zone=zone-$n"
	start_proxy "$1"
	wait
}

case ${1:-} in
run) "$@" ;;
run_inside | run_worker | power_on | power_off) : "${CLUSTER_DIR:?use this only below cluster.sh run}" && "$@" ;;
*) echo "usage: $0 run COMMAND..." >&2 && exit 2 ;;
esac
