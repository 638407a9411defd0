#!/bin/sh
# Prints the licences and notices of all modules that are linked into the binary.
set -eu
go list -deps -f '{{with .Module}}{{if not .Main}}{{.Path}} {{.Version}} {{.Dir}}{{end}}{{end}}' ./cmd/ganglion | sort -u |
	while read -r module version dir; do
		printf '%s\n%s %s\n\n' "$(printf '%080d' 0 | tr 0 =)" "$module" "$version"
		found=
		for file in "$dir"/LICEN[CS]E* "$dir"/COPYING* "$dir"/NOTICE* "$dir"/PATENTS*; do
			[ -f "$file" ] || continue
			found=yes
			cat "$file"
			echo
		done
		[ -n "$found" ] || { echo "notices: $module $version has no licence file" >&2; exit 1; }
	done
# The libraries of the page.
cat internal/dashboard/webui/assets/lib/LICENSES.txt
# The standard library and the runtime of Go.
printf '%s\nGo %s\n\n' "$(printf '%080d' 0 | tr 0 =)" "$(go env GOVERSION)"
cat "$(go env GOROOT)/LICENSE"
