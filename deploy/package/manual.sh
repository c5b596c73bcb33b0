#!/bin/sh
# manual.sh DIR copies the manual into DIR, with its pictures and the files that it links to.
# Run it in the root of the repository.
set -eu
doc=$1
mkdir -p "$doc/deploy/package" "$doc/replicate"
cp -R docs LICENSE "$doc/"
rm -r "$doc/docs/contributing"
cp -R deploy/ansible deploy/balancer deploy/grafana deploy/helm deploy/kubernetes deploy/prometheus deploy/systemd "$doc/deploy/"
cp deploy/Dockerfile deploy/docker-compose.yml deploy/production.yaml "$doc/deploy/"
cp deploy/package/composefiles.sh "$doc/deploy/package/"

# A package has no source code and no pages for contributors, so a link to them becomes plain text.
for page in README.md replicate/FORMATS.md; do
	sed -E 's/\[([^]]*)\]\([^):]*(\.go|CONTRIBUTING\.md|contributing\/[a-z]*\.md)(#[^)]*)?\)/\1/g' "$page" >"$doc/$page"
done
