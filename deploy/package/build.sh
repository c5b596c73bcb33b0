#!/bin/sh
# build.sh DIR ARCH... writes a tar.gz, a .deb, a .rpm and an SBOM for each architecture to DIR, and SHA256SUMS.
# "make package" runs it, and sets LDFLAGS and NFPM. The same commit and toolchain give the same bytes.
set -eu
umask 022
mkdir -p "$1"
out=$(cd "$1" && pwd)
shift
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# The number 1.2.0-rc1 gives 1.2.0~rc1, which comes before 1.2.0. With the time of the commit, dpkg and rpm sort builds of one number in order.
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct)}
VERSION=$(tr - '~' <cmd/modmirror/VERSION)+$(TZ=UTC git log -1 --abbrev=8 --date=format-local:%Y%m%d%H%M%S --format=%cd.%h)
git diff --quiet HEAD || VERSION=$VERSION+dirty
export SOURCE_DATE_EPOCH VERSION ARCH

CGO_ENABLED=0 GOBIN=$PWD/bin go install -trimpath "$NFPM"
source=$PWD
mkdir "$work/out"
for ARCH; do
	name=modmirror_${VERSION}_linux_$ARCH
	deploy/package/program.sh linux "$ARCH" "$work/modmirror"
	deploy/package/stage.sh "$work/modmirror" "$work/$name"
	(
		cd "$work/$name"
		tar -C .. --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" -czf "../out/$name.tar.gz" "$name"
		cp share/doc/modmirror/sbom.cdx.json "../out/$name.cdx.json"
		sed -i '/^Exec/s|/usr/local/bin/|/usr/bin/|' lib/systemd/system/modmirror.service
		find . -exec touch -d "@$SOURCE_DATE_EPOCH" {} +
		for format in deb rpm; do
			"$source/bin/nfpm" package --config "$source/deploy/package/nfpm.yaml" --packager $format --target ../out/ >/dev/null
		done
	)
done

rm -f "$out"/modmirror_*.deb "$out"/modmirror-*.rpm "$out"/modmirror_*.tar.gz "$out"/modmirror_*.cdx.json
cd "$work/out"
sha256sum modmirror* >SHA256SUMS
for file in *; do
	mv "$file" "$out/"
	echo "$out/$file"
done
