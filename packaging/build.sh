#!/bin/sh
# Builds the static binary and, from it, packages. Called by make package, for this
# machine alone, and make packages.
#
#   ARCHS    amd64 arm64    FORMATS  deb rpm    DIST  dist
#   VERSION  v1.2.0, v1.2.0-rc1, v1.2.0-3-gabcdef or a commit; the default is that of version.sh
set -eu
cd "$(dirname "$0")/.."
VERSION=${VERSION:-$(packaging/version.sh)}
DIST=${DIST:-dist}
: "${NFPM:?the nfpm command, as go run takes it}"

# pkg_version writes a version in the one form that deb and rpm order alike:
# 1.2.0~rc1 < 1.2.0 < 1.2.0+3.gabcdef. A bare commit counts by time.
pkg_version() {
	v=${1#v}
	case "$v" in
	[0-9]*.*-[0-9]*-g*) printf %s "${v%-*-g*}" | sed 's/-/~/; s/-/./g' && printf '+%s' "${v#"${v%-*-g*}"-}" | sed 's/-/./g' ;;
	[0-9]*.*-dirty) printf %s "${v%-dirty}" | sed 's/-/~/; s/-/./g' && printf '+dirty' ;;
	[0-9]*.*) printf %s "$v" | sed 's/-/~/; s/-/./g' ;;
	*) printf '0.0.0~%s.%s' "$(date -u -d "@$(git log -1 --format=%ct 2>/dev/null || echo 0)" +%Y%m%d%H%M%S)" "$(printf %s "$v" | sed 's/-/./g')" ;;
	esac
}

mkdir -p "$DIST"
DIST=$(cd "$DIST" && pwd)
PKG_VERSION=$(pkg_version "$VERSION")
export PKG_VERSION
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || date +%s)}
export SOURCE_DATE_EPOCH

# All is built as make build does it, so that what is compiled once serves everywhere.
export CGO_ENABLED=0
binary() {
	GOOS=linux GOARCH=$1 go build -trimpath -ldflags "-s -w -X main.version=$VERSION" -o "$2" ./cmd/ganglion
}

# What goes with the binary and is made from the sources: man pages, completions,
# documents, licences of what is linked in, and Debian's changelog.
# It holds the examples, which go test ./... would take for packages of the module.
made=$DIST/share
rm -rf "$made"
trap 'rm -rf "$made"' EXIT
mkdir -p "$made/man" "$made/completion"
go test -trimpath -vet=off -ldflags="-s -w" -count=1 -run '^TestManPages$' ./cmd/ganglion/internal/cli -man "$made/man" >/dev/null
binary "$(go env GOHOSTARCH)" "$made/ganglion"
for shell in bash zsh fish; do
	"$made/ganglion" completion "$shell" >"$made/completion/$shell"
done
packaging/docs.sh "$made/doc"
packaging/notices.sh >"$made/third-party-licenses"
cat >"$made/changelog" <<END
ganglion ($PKG_VERSION) unstable; urgency=medium

  * Changes are listed in CHANGELOG.md beside this file.

 -- The ganglion authors <maintainers@ganglion.dev>  $(LC_ALL=C date -u -R -d "@$SOURCE_DATE_EPOCH")
END
gzip -9n "$made"/man/* "$made/changelog" "$made/third-party-licenses"

for arch in ${ARCHS:-amd64 arm64}; do
	bin=$DIST/ganglion-linux-$arch
	if [ "$arch" = "$(go env GOHOSTARCH)" ]; then mv "$made/ganglion" "$bin"; else binary "$arch" "$bin"; fi
	for format in ${FORMATS:-deb rpm}; do
		ARCH=$arch BIN=$bin MADE=$made go run "$NFPM" package \
			--config packaging/nfpm.yaml --packager "$format" --target "$DIST/"
	done
done
ls -l "$DIST"
