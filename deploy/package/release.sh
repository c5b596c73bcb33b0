#!/bin/sh
# release.sh DIR ARCH... writes the files of a release page to DIR; docs/install.md lists them.
# "make release" runs it, and sets LDFLAGS, NFPM and LAPTOPS. DIR changes only if everything was built.
set -eu
umask 022
export LC_ALL=C
target=$1
shift

fail() { echo "$*" >&2; exit 1; }
known=$(go tool dist list)
is_known() { echo "$known" | grep -q "^$1\$"; }

[ $# -gt 0 ] || fail "ARCHS is empty. Write it as in: ARCHS='amd64 arm64'"
for arch; do
	is_known "linux/$arch" || fail "Go has no architecture $arch. Write them as in: ARCHS='amd64 arm64'"
done
for system in $LAPTOPS; do
	is_known "$system/.*" || fail "Go has no system $system. Write them as in: LAPTOPS='darwin windows'"
done
command -v mmdebstrap >/dev/null || fail "The image needs mmdebstrap (Debian: apt-get install mmdebstrap)."

number=$(cat cmd/modmirror/VERSION)
COMMIT=$(git rev-parse HEAD)
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct)}
export COMMIT SOURCE_DATE_EPOCH
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
out=$work/out

deploy/package/build.sh "$out" "$@" >/dev/null
deploy/package/laptops.sh "$out" "$@" >/dev/null
deploy/package/chart.sh "$out"

for arch; do
	mkdir "$work/$arch"
	tar -C "$work/$arch" --strip-components 1 -xzf "$out"/modmirror_*_linux_"$arch".tar.gz
	cp "$work/$arch/bin/modmirror" "$out/modmirror_linux_$arch"
	cp "$work/$arch/share/doc/modmirror/copyright" "$out/LICENSES.txt"
	deploy/package/ociarchive.sh "$arch" "$out/modmirror_linux_$arch" "$out/LICENSES.txt" \
		"$out/modmirror_${number}_linux_$arch"
done
(cd "$out" && sha256sum LICENSES.txt modmirror* >SHA256SUMS)

mkdir -p "$target"
rm -f "$target"/modmirror_* "$target"/modmirror-*.rpm "$target"/modmirror-*.tgz
for file in "$out"/*; do
	mv "$file" "$target/"
	echo "$target/${file##*/}"
done
