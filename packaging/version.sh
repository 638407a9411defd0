#!/bin/sh
# Prints the version of the checkout: the release that cmd/ganglion/version.go names, and in a Git
# repository also the number of commits and the last one, as in v0.7.0-2900-gabcdef12.
# The number makes package managers take a later commit for an upgrade.
set -eu
cd "$(dirname "$0")/.."
release=$(sed -n 's/^const release = "\(.*\)"$/\1/p' cmd/ganglion/version.go)
if [ -e .git ] && commits=$(git rev-list --count HEAD 2>/dev/null); then
	echo "$release-$commits-g$(git describe --always --dirty --exclude='*')"
else
	echo "$release"
fi
