#!/bin/sh
# testimage.sh COMMAND... runs a command with the name of a container image in BASE_IMAGE: Debian with systemd, the
# load balancers, git, ssh and Ansible. A missing image is built from Debian's packages. Its name changes with this script.
# Without a command, it only prepares the files of the image, which needs no Docker.
set -eu
checksum=$(cksum <"$0" | cut -d ' ' -f 1)
export BASE_IMAGE=modmirror-test:$checksum

# A private daemon starts without images, so the files are kept outside Docker.
archive=${XDG_CACHE_HOME:-$HOME/.cache}/modmirror-tests/image-$checksum.tar

bootstrap() {
	packages=systemd,systemd-sysv,libnss-systemd,dbus,ca-certificates,curl,nginx-light,haproxy,rpm,git,openssh-server
	# debootstrap does not find python3-cffi-backend, which Ansible needs under a virtual name.
	packages=$packages,ansible-core,python3-apt,python3-cffi-backend
	unshare --mount debootstrap --variant=minbase --include=$packages bookworm "$work/root" >"$work/log" 2>&1
}

build_archive() (
	[ "$(id -u)" = 0 ] || { echo "Run this as root once: debootstrap builds the image $BASE_IMAGE."; exit 1; }
	command -v debootstrap >/dev/null || "$(dirname "$0")/../../.ci/install" debootstrap

	echo "Building the image $BASE_IMAGE, which takes a few minutes. $archive keeps it for the next run."
	work=$(mktemp -d)
	trap 'rm -rf --one-file-system "$work" "$archive.$$"' EXIT
	bootstrap || bootstrap || { tail -n 20 "$work/log"; exit 1; } # a download can fail once

	chroot "$work/root" systemctl --quiet disable nginx haproxy ssh 2>/dev/null
	# These would act on the host's kernel and consoles, or take the lock of dpkg during a test.
	chroot "$work/root" systemctl --quiet mask systemd-binfmt.service proc-sys-fs-binfmt_misc.automount systemd-sysctl.service getty.target timers.target
	rm -rf "$work"/root/var/cache/apt/archives/*.deb "$work"/root/var/lib/apt/lists/*_* "$work/root/usr/share/locale"

	mkdir -p "${archive%/*}"
	tar -C "$work/root" -cf "$archive.$$" .
	mv "$archive.$$" "$archive"
)

if [ $# = 0 ]; then
	[ -f "$archive" ] || build_archive >&2
elif ! docker image inspect "$BASE_IMAGE" >/dev/null 2>&1; then
	[ -f "$archive" ] || build_archive >&2
	docker import "$archive" "$BASE_IMAGE" >/dev/null
fi

exec "$@"
