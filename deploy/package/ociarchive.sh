#!/bin/sh
# ociarchive.sh ARCH BINARY LICENCES PREFIX writes the image of a release to PREFIX.oci.tar, and the SBOM of its
# Debian packages to PREFIX.oci.cdx.json. It needs no Docker, registry or emulator. The format is the OCI image
# layout, with the manifest.json that older versions of docker load need.
# release.sh sets COMMIT and SOURCE_DATE_EPOCH.
set -eu
umask 022
arch=$1 binary=$2 licences=$3 prefix=$4
number=$(cat cmd/modmirror/VERSION)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

pack() { tar --sort=name --numeric-owner --owner=0 --group=0 --mtime="@$SOURCE_DATE_EPOCH" "$@"; }
digest() { sha256sum <"$1" | cut -c1-64; }

# blob FILE TYPE adds a file to the layout, and prints the fields of its descriptor.
blob() {
	ln "$1" "layout/blobs/sha256/$(digest "$1")"
	printf '"mediaType": "application/vnd.oci.image.%s", "digest": "sha256:%s", "size": %s' \
		"$2" "$(digest "$1")" "$(wc -c <"$1")"
}

deploy/package/debianroot.sh "$arch" "$work/root"
install -m 755 "$binary" "$work/root/modmirror"
install -D -m 644 "$licences" "$work/root/usr/share/doc/modmirror/copyright"
ln -s /modmirror "$work/root/usr/bin/modmirror"

cd "$work"
mkdir -p data layout/blobs/sha256
pack -C root -cf layer .
pack --owner=65532 --group=65532 -rf layer ./data
gzip -kn layer

cat >config <<END
{
  "created": "$(date -u -d "@$SOURCE_DATE_EPOCH" +%FT%TZ)", "os": "linux", "architecture": "$arch",
  "config": {
    "User": "65532:65532",
    "Env": ["PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
      "MODMIRROR_DATA_DIR=/data", "MODMIRROR_LISTEN=:3000"],
    "Volumes": {"/data": {}},
    "ExposedPorts": {"3000/tcp": {}, "3001/tcp": {}},
    "Healthcheck": {"Test": ["CMD", "/modmirror", "status", "--ready"],
      "Interval": 5000000000, "Timeout": 3000000000, "StartPeriod": 30000000000},
    "StopSignal": "SIGTERM",
    "Entrypoint": ["/modmirror"],
    "Cmd": ["serve"],
    "Labels": {"org.opencontainers.image.version": "$number", "org.opencontainers.image.revision": "$COMMIT"}
  },
  "rootfs": {"type": "layers", "diff_ids": ["sha256:$(digest layer)"]}
}
END
cat >manifest <<END
{
  "schemaVersion": 2, "mediaType": "application/vnd.oci.image.manifest.v1+json",
  "config": {$(blob config config.v1+json)},
  "layers": [{$(blob layer.gz layer.v1.tar+gzip)}]
}
END
# The kubelet finds an imported image only by its full name.
cat >layout/index.json <<END
{
  "schemaVersion": 2, "mediaType": "application/vnd.oci.image.index.v1+json",
  "manifests": [{$(blob manifest manifest.v1+json),
    "platform": {"os": "linux", "architecture": "$arch"},
    "annotations": {"org.opencontainers.image.ref.name": "modmirror:$number",
      "io.containerd.image.name": "docker.io/library/modmirror:$number"}}]
}
END
cat >layout/manifest.json <<END
[{"RepoTags": ["modmirror:$number"], "Config": "blobs/sha256/$(digest config)",
  "Layers": ["blobs/sha256/$(digest layer.gz)"]}]
END
echo '{"imageLayoutVersion": "1.0.0"}' >layout/oci-layout
pack -C layout -cf "$prefix.oci.tar" oci-layout index.json manifest.json blobs

packages=$(dpkg-query --admindir=root/var/lib/dpkg --show --showformat='
    {"type": "library", "name": "${Package}", "version": "${Version}",
      "purl": "pkg:deb/debian/${Package}@${Version}?arch=${Architecture}&distro=debian-12"},')
sed '/"purl"/s/+/%2B/g' >"$prefix.oci.cdx.json" <<END
{
  "bomFormat": "CycloneDX", "specVersion": "1.5", "version": 1,
  "metadata": {"component": {"type": "container", "name": "modmirror", "version": "$number"}},
  "components": [$packages
    {"type": "operating-system", "name": "debian", "version": "12"},
    {"type": "application", "name": "modmirror", "version": "$number",
      "hashes": [{"alg": "SHA-256", "content": "$(digest root/modmirror)"}]}]
}
END
