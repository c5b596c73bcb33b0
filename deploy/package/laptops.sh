#!/bin/sh
# laptops.sh DIR ARCH... writes the CLI binary and its SBOM for each system in LAPTOPS to DIR, and adds them to SHA256SUMS.
# Developers need it for modmirror login. The names have no version, so that --program-dir finds them.
set -eu
umask 022
out=$1
shift
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

for system in $LAPTOPS; do
	for arch; do
		case $arch in amd64 | arm64) ;; *) continue ;; esac
		name=modmirror_${system}_$arch
		program=$name$(GOOS=$system go env GOEXE)

		deploy/package/program.sh "$system" "$arch" "$out/$program"
		bin/modmirror generate "$out/$program" "$work"
		mv "$work/doc/modmirror/sbom.cdx.json" "$out/$name.cdx.json"
		(cd "$out" && sha256sum "$program" "$name.cdx.json" >>SHA256SUMS)
		echo "$out/$program"
	done
done
