// Package artifact keeps app packages by the SHA-256 of their bytes: it packs them, fetches them from other hosts or a
// URL, stores them, and unpacks them for copies to run from.
//
// A package is an archive (tar, tar.gz, tar.zst, zip) or a plain file. Nothing in
// one is trusted: a fetched package is not visible before its hash has been
// checked, and an unpacked one stays inside its own directory.
package artifact

import (
	"encoding/hex"
	"errors"
	"fmt"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
)

// Digest names a package by its content: "sha256:" and 64 hex digits.
type Digest string

const digestPrefix = "sha256:"

// ParseDigest checks that s is a Digest.
func ParseDigest(s string) (Digest, error) {
	hexed, ok := strings.CutPrefix(s, digestPrefix)
	if !ok || len(hexed) != 64 || strings.ToLower(hexed) != hexed {
		return "", fmt.Errorf("digest %q: want sha256: and 64 hex digits", clip.Text(s))
	}
	if _, err := hex.DecodeString(hexed); err != nil {
		return "", fmt.Errorf("digest %q: want sha256: and 64 hex digits", clip.Text(s))
	}
	return Digest(s), nil
}

func digestOf(sum []byte) Digest { return Digest(digestPrefix + hex.EncodeToString(sum)) }

// hex returns the digest without its prefix, for use as a file name. The digest must be valid.
func (d Digest) hex() string { return strings.TrimPrefix(string(d), digestPrefix) }

// Short abbreviates the digest for display.
func (d Digest) Short() string {
	if len(d) < len(digestPrefix)+12 {
		return string(d)
	}
	return string(d[:len(digestPrefix)+12])
}

var (
	// ErrAbsent is returned for a package that is not there: not in the store,
	// or at none of the sources.
	ErrAbsent = errors.New("no such package")
	// ErrCorrupt is returned for bytes that do not match their digest.
	ErrCorrupt = errors.New("the content does not match its digest")
	// ErrRefused is returned for a package that cannot be used as it is: its content
	// breaks a rule or a limit. A retry fails too.
	ErrRefused = errors.New("package refused")
)

func refused(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrRefused, fmt.Sprintf(format, args...))
}

func tooLarge(limit int64) error { return refused("larger than %s", bytesize.Binary(limit)) }

// Limits bound the content of a package. The zero value of a field means its
// default.
type Limits struct {
	Package int64 // maximum size of the packed package, in bytes; default 4 GiB
	Bytes   int64 // maximum total size of the unpacked files, in bytes; default 16 GiB
	Files   int   // maximum number of files, directories and links; default 200,000
	Ratio   int64 // maximum compression ratio, not counting the first ratioExemptBytes; default 200
	Depth   int   // maximum nesting of directories; default 64
	Name    int   // maximum length of a whole path, in bytes; default 1024
}

// ratioExemptBytes is how many bytes may be unpacked regardless of Limits.Ratio, because small files of zeros are common.
const ratioExemptBytes = 64 << 20

func (l Limits) withDefaults() Limits {
	setDefault(&l.Package, 4<<30)
	setDefault(&l.Bytes, 16<<30)
	setDefault(&l.Files, 200_000)
	setDefault(&l.Ratio, 200)
	setDefault(&l.Depth, 64)
	setDefault(&l.Name, 1024)
	return l
}

func setDefault[T comparable](v *T, otherwise T) {
	var zero T
	if *v == zero {
		*v = otherwise
	}
}
