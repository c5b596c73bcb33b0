#!/bin/sh
# Creates the cluster token and a settings file for deploy/docker-compose.yml, unless they exist.
# The containers' user must read them, so the mode of deploy/secret protects them from other users.
set -eu
umask 022
cd "$(dirname "$0")/.."
mkdir -p secret/config
chmod 700 secret

# Nodes without these settings would send the names of private modules to the upstream.
if [ -e secret/modmirror.yaml ] && [ ! -e secret/config/modmirror.yaml ]; then
	echo "Move deploy/secret/modmirror.yaml and the files that it names to deploy/secret/config, and run this again." >&2
	exit 1
fi

test -s secret/cluster-token ||
	docker run --rm --network none "modmirror:${TAG:-latest}" cluster token --new >secret/cluster-token
test -e secret/config/modmirror.yaml || echo 'log-level: info' >secret/config/modmirror.yaml
