#!/bin/sh
# image.sh OPTION... builds deploy/Dockerfile around bin/modmirror, so it needs no image with Go. The options are
# for docker build. BASE names another base image, and BASE=scratch gives the minimal image.
set -eu
context=$(mktemp -d)
trap 'rm -rf "$context"' EXIT

deploy/package/imagefiles.sh bin/modmirror "$context/out"
sed '/ AS build$/,/^$/d; s/--from=build //' deploy/Dockerfile >"$context/Dockerfile"

# The image trusts the root certificates of this machine, which may include a company's CA.
echo 'COPY out/etc/ssl /etc/ssl' >>"$context/Dockerfile"

case ${BASE:-} in
"") ;;
scratch) set -- --target minimal "$@" ;;
*) set -- --build-arg BASE="$BASE" "$@" ;;
esac
docker build "$@" "$context"
