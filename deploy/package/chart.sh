#!/bin/sh
# chart.sh DIR writes the Helm chart's archive to DIR. Its default image has the number of this release.
set -eu
number=$(cat cmd/modmirror/VERSION)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

cp -R deploy/helm "$work/modmirror"
sed -i "s/^image: modmirror:latest\$/image: modmirror:$number/" "$work/modmirror/values.yaml"
tar -C "$work" --sort=name --owner=0 --group=0 --numeric-owner --mode=u=rwX,go=rX --mtime="@${SOURCE_DATE_EPOCH:-0}" \
	-czf "$1/modmirror-$number.tgz" modmirror
