#!/bin/sh
# install.sh DIR checks that this machine can run cluster.sh. With INSTALL_TOOLS=1, it installs Debian's missing
# packages, and puts Kubernetes and Helm from conda-forge into DIR.
set -eu
fail() { echo "$*" >&2; exit 1; }

.ci/prerequisites kubernetes-short

missing=
for program in etcd coredns helm kubectl kubelet kube-proxy kube-apiserver kube-scheduler kube-controller-manager; do
	[ -x "$1/bin/$program" ] || missing="$missing $program"
done
[ -n "$missing" ] || exit 0

set -- micromamba create -q -y -p "$1" --override-channels -c conda-forge \
	kubernetes-server=1.34 kubernetes-node=1.34 kubernetes-client=1.34 kubernetes-helm=4.2 etcd coredns
command -v micromamba >/dev/null || fail "The Kubernetes tests need$missing. Install micromamba, and run: $*"
[ "${INSTALL_TOOLS:-}" = 1 ] || fail "The Kubernetes tests need$missing. Set INSTALL_TOOLS=1, or run: $*"
"$@" </dev/null
