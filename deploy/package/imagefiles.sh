#!/bin/sh
# imagefiles.sh BINARY DIR fills DIR with the files that deploy/Dockerfile copies into an image.
set -eu
umask 022
mkdir -p "$2/data" "$2/etc/ssl/certs"
install -m 755 "$1" "$2/modmirror"
echo 'modmirror:x:65532:65532::/data:/sbin/nologin' >"$2/etc/passwd"

for roots in /etc/ssl/certs/ca-certificates.crt /etc/pki/tls/certs/ca-bundle.crt /etc/ssl/ca-bundle.pem; do
	if [ -f "$roots" ]; then exec install -m 644 "$roots" "$2/etc/ssl/certs/ca-certificates.crt"; fi
done
echo "This machine has no root certificates for the image. Install the package ca-certificates." >&2
exit 1
