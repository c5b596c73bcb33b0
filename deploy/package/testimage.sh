#!/bin/sh
# Prints the name of the container image for "make systemd": Debian with systemd, the load balancers, git and ssh.
# If the image is missing, it is built from Debian's packages. The name changes with this script.
set -eu
image=modmirror-test:$(cksum <"$0" | cut -d ' ' -f 1)
echo "$image"
exec >&2

need() { command -v "$1" >/dev/null || "$(dirname "$0")/../../.ci/install" "$2"; }

need docker docker.io
docker info >/dev/null || { echo "The container tests need a running Docker daemon that this user may use."; exit 1; }
docker image inspect "$image" >/dev/null 2>&1 && exit 0
[ "$(id -u)" = 0 ] || { echo "Run this as root once: debootstrap builds the image $image."; exit 1; }
need debootstrap debootstrap

echo "Building the image $image, which takes a few minutes. \"docker rmi $image\" removes it."
work=$(mktemp -d)
trap 'rm -rf --one-file-system "$work"' EXIT
packages=systemd,systemd-sysv,libnss-systemd,dbus,ca-certificates,curl,nginx-light,haproxy,rpm,git,openssh-server
bootstrap() {
	unshare --mount debootstrap --variant=minbase --include=$packages bookworm "$work/root" >"$work/log" 2>&1
}
bootstrap || bootstrap || { tail -n 20 "$work/log"; exit 1; } # a download can fail once
chroot "$work/root" systemctl --quiet disable nginx haproxy ssh 2>/dev/null
# These would act on the host's kernel and consoles, or take the lock of dpkg during a test.
chroot "$work/root" systemctl --quiet mask systemd-binfmt.service proc-sys-fs-binfmt_misc.automount systemd-sysctl.service getty.target timers.target
rm -rf "$work"/root/var/cache/apt/archives/*.deb "$work"/root/var/lib/apt/lists/*_* "$work/root/usr/share/locale"
tar -C "$work/root" -cf "$work/root.tar" .
docker import "$work/root.tar" "$image" >/dev/null
