#!/bin/sh
# stage.sh BINARY DIR fills the new directory DIR with everything that is installed: the content of the tar.gz.
# Run it in the root of the repository. bin/modmirror generates the files, because BINARY may be for another architecture.
set -eu
umask 022
binary=$1 dir=$2
doc=$dir/share/doc/modmirror
mkdir "$dir"
(cd "$dir" && mkdir -p bin scripts lib/systemd/system)

cp "$binary" "$dir/bin/modmirror"
bin/modmirror generate "$binary" "$dir/share"
gzip -9n "$dir"/share/man/man1/*
cp deploy/systemd/modmirror.service "$dir/lib/systemd/system/"
cp deploy/package/environment "$dir/share/modmirror/"
cp deploy/package/install.sh "$dir/"
cp deploy/package/postinstall.sh deploy/package/preremove.sh deploy/package/postremove.sh "$dir/scripts/"
deploy/package/manual.sh "$doc"

# The licences of the linked modules require their text to be distributed with the binary.
modules=$(for system in linux darwin windows; do
	CGO_ENABLED=0 GOOS=$system go list -deps \
		-f '{{with .Module}}{{if not .Main}}{{.Path}}@{{.Version}} {{.Dir}}{{end}}{{end}}' ./cmd/modmirror || exit 1
done)
cp LICENSE "$doc/copyright"
printf '%s\n' "$modules" "Go $(go env GOROOT)" | LC_ALL=C sort -u | while read -r module source; do
	printf '\n======== %s\n\n' "$module"
	for file in "$source"/LICEN[CS]E* "$source"/COPYING* "$source"/NOTICE*; do
		if [ -f "$file" ]; then cat "$file"; fi
	done
done >>"$doc/copyright"
chmod -R u=rwX,go=rX "$dir"
