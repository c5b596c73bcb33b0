#!/bin/sh
# program.sh GOOS GOARCH FILE builds the stripped binary. make sets LDFLAGS. The bytes depend only on the commit
# and the Go version: not on the directory, the clone's tags, or the builder's Go settings.
# The compiler's flags are those of make build, whose cache it shares.
set -eu
CGO_ENABLED=0 GOOS=$1 GOARCH=$2 GOAMD64=v1 GOARM64=v8.0 GOWORK=off GOFLAGS='-trimpath -buildvcs=false' \
	go build -gcflags=all=-dwarf=false -ldflags "-s -w $LDFLAGS" -o "$3" ./cmd/modmirror
