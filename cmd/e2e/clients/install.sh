#!/bin/sh
# install.sh DIR puts the programs that make clients runs into DIR/bin. docs/limits.md names their versions.
set -eu
dir=$1

# Renovate requires Node.js 24.
conda="nodejs=24.16.0 gopls=0.20.0 bazel=9.0.0 hugo=0.162.1"
forge="gitea=1.25.5 git-lfs"
npm="renovate@44.121.2 @jdxcode/mise-linux-x64@2026.9.15"
gazelle=github.com/bazelbuild/bazel-gazelle/cmd/fetch_repo@v0.53.0

wanted="$conda $forge $npm $gazelle"
[ "$(cat "$dir/installed" 2>/dev/null)" != "$wanted" ] || exit 0

if [ "$(uname -m)" != x86_64 ] || ! command -v micromamba >/dev/null; then
	echo "make clients needs an amd64 machine with micromamba in PATH, to install Node.js, gopls, Bazel, Hugo and Gitea." >&2
	exit 1
fi

rm -rf "$dir/installed" "$dir/conda" "$dir/forge"
micromamba create -q -y -p "$dir/conda" --override-channels -c conda-forge $conda
micromamba create -q -y -p "$dir/forge" --override-channels -c conda-forge $forge
PATH=$dir/conda/bin:$PATH npm install --loglevel=error --no-audit --no-fund --ignore-scripts --prefix "$dir" $npm
GOBIN=$dir/bin go install $gazelle

cd "$dir/bin"
ln -sf ../conda/bin/node ../conda/bin/gopls ../conda/bin/hugo ../node_modules/.bin/renovate ../node_modules/@jdxcode/mise-linux-x64/bin/mise .
ln -sf ../forge/bin/gitea ../forge/bin/git-lfs .
echo "$wanted" >../installed
