#!/bin/sh
# pack.sh DIR [COMMIT] writes image.oci.tar and chart.tgz to the absolute path DIR, with the scripts of "make release".
# The image has bin/modmirror. With COMMIT, the binary, the chart and the scripts are those of that commit.
set -eu
out=$1
COMMIT=${2:-devel} SOURCE_DATE_EPOCH=$(date +%s)
export COMMIT SOURCE_DATE_EPOCH

if [ $# = 2 ]; then
	[ ! -f "$out/chart.tgz" ] || exit 0
	source=$(mktemp -d)
	trap 'rm -rf "$source"' EXIT
	git archive -o "$source/source.tar" "$COMMIT"
	cd "$source"
	tar -xf source.tar
	go build -o bin/modmirror ./cmd/modmirror
fi

mkdir -p "$out"
deploy/package/ociarchive.sh "$(go env GOARCH)" bin/modmirror LICENSE "$out/image"
deploy/package/chart.sh "$out"
mv "$out"/modmirror-*.tgz "$out/chart.tgz"
