#!/bin/sh
# Copies the documents that packages hold into a directory, as they lie below
# /usr/share/doc/ganglion. A link to a file that packages do not hold leads to the repository.
set -eu
cd "$(dirname "$0")/.."
dir=${1:?the directory}
repository=https://github.com/ganglion-mesh/ganglion/blob/main

# add SOURCE TARGET TOP UP copies a page. TOP leads from the source to the top of the
# repository, UP from the target to the top of the documents. @ marks links that are done.
add() {
	mkdir -p "$(dirname "$dir/$2")"
	sed -e "s#](\($3docs/\|$4\)internals/#](@$repository/docs/internals/#g" \
		-e "s#]($3docs/#](@$4#g" \
		-e "s#]($3events/EVENTS\.md#](@$4EVENTS.md#g" \
		-e "s#]($3\(CHANGELOG\|SECURITY\)\.md#](@$4\1.md#g" \
		-e "s#]($3packaging/monitoring/#](@$4monitoring/#g" \
		-e "s#]($3examples/#](@$4examples/#g" \
		-e "s#]($3\([A-Za-z][A-Za-z0-9_./-]*[)\#]\)#](@$repository/\1#g" \
		-e 's#](@#](#g' "$1" >"$dir/$2"
}

mkdir -p "$dir"
cp -R examples packaging/monitoring docs/images "$dir"
rm -f "$dir"/examples/*.go # of the repository's own
add examples/README.md examples/README.md ../ ../
add events/EVENTS.md EVENTS.md ../ ''
add CHANGELOG.md CHANGELOG.md '' ''
add SECURITY.md SECURITY.md '' ''
find docs -name '*.md' ! -path 'docs/internals/*' | while read -r page; do
	case ${page#docs/} in
	*/*) add "$page" "${page#docs/}" ../../ ../ ;;
	*) add "$page" "${page#docs/}" ../ '' ;;
	esac
done
find "$dir" -type d -exec chmod 755 {} +
find "$dir" -type f -exec chmod 644 {} +
