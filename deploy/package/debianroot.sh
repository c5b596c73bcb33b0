#!/bin/sh
# debianroot.sh ARCH DIR unpacks Debian's git, ssh and a shell into the new directory DIR, with their libraries and
# security updates. None of these programs runs, so ARCH needs no emulator. DEBIAN_MIRROR names another archive.
set -eu
umask 022
root=$2
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
case $1 in 386) arch=i386 ;; arm) arch=armhf ;; ppc64le) arch=ppc64el ;; *) arch=$1 ;; esac

# mmdebstrap chooses, fetches and verifies the packages.
mkdir "$work/packages"
mmdebstrap --quiet --mode=chrootless --variant=extract --architectures="$arch" \
	--include=base-files,ca-certificates,coreutils,dash,git,openssh-client \
	--extract-hook="mv \"\$1\"/var/cache/apt/archives/*.deb '$work/packages'" \
	bookworm "$work/unused" ${DEBIAN_MIRROR:+"$DEBIAN_MIRROR"} </dev/null

# Scanners find the packages of an image in dpkg's status file.
mkdir -p "$root/var/lib/dpkg"
for package in "$work"/packages/*.deb; do
	case ${package##*/} in perl* | libperl* | *-perl_* | git-man_*) continue ;; esac # a fetch needs no Perl
	dpkg-deb --extract "$package" "$root"
	dpkg-deb --field "$package" | sed '1a Status: install ok installed'
	echo
done >"$root/var/lib/dpkg/status"

# The packages' own scripts would write these files.
cd "$root"
awk 1 usr/share/ca-certificates/mozilla/*.crt >etc/ssl/certs/ca-certificates.crt
printf '%s\n' root:x:0:0::/root:/bin/sh modmirror:x:65532:65532::/data:/sbin/nologin >etc/passwd
printf '%s\n' root:x:0: modmirror:x:65532: >etc/group
echo 'hosts: files dns' >etc/nsswitch.conf
chmod 1777 tmp

rm -rf usr/share/info usr/share/locale usr/share/man
find usr/share/doc -type f ! -name copyright -delete
find . -type f -perm /6000 -exec chmod ug-s {} +
