#!/bin/sh
# Writes the dashboard's libraries and their licences to assets/lib. It needs npm. Run it after
# changing a version here; building ganglion does not need it.
set -eu
preact=preact@11.3.0 htm=htm@3.1.1

lib=$(cd "$(dirname "$0")" && pwd)/assets/lib
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
npm install --silent --ignore-scripts --no-save --prefix "$work" $preact $htm
cd "$work/node_modules"

# Browsers resolve no package names, and the source maps are not shipped.
copy() { sed -e 's|from"preact"|from"./preact.js"|' -e '/^\/\/# sourceMappingURL/d' "$1" >"$lib/$2"; }
copy preact/dist/preact.mjs preact.js
copy preact/hooks/dist/hooks.mjs hooks.js
copy htm/dist/htm.mjs htm.js
for package in $preact $htm; do
	printf '%s\n%s\n\n' "$(printf '%080d' 0 | tr 0 =)" "$package"
	cat "${package%@*}/LICENSE"
	echo
done >"$lib/LICENSES.txt"
