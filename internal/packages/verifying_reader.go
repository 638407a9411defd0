package packages

import (
	"crypto/sha256"
	"fmt"
	"hash"
	"io"
	"os"

	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
)

// VerifyingReader reads a package (an artifact or image) from this host's store, and hashes it to verify its digest.
type VerifyingReader struct {
	store  *artifact.Store
	digest artifact.Digest
	sum    hash.Hash
	file   *os.File
}

// NewVerifyingReader returns a VerifyingReader for the package with the digest d in store. The package is not opened yet.
func NewVerifyingReader(store *artifact.Store, d artifact.Digest) *VerifyingReader {
	return &VerifyingReader{store: store, digest: d, sum: sha256.New()}
}

// Open opens the package. Reads from it are hashed.
func (r *VerifyingReader) Open() (io.ReadCloser, error) {
	f, err := r.store.Open(r.digest)
	if err != nil {
		return nil, err
	}
	r.file = f
	return r, nil
}

func (r *VerifyingReader) Read(p []byte) (int, error) {
	n, err := r.file.Read(p)
	r.sum.Write(p[:n])
	return n, err
}

// Close closes the package.
func (r *VerifyingReader) Close() error { return r.file.Close() }

// MatchesDigest reports whether the bytes read match the package's digest.
func (r *VerifyingReader) MatchesDigest() bool {
	return fmt.Sprintf("sha256:%x", r.sum.Sum(nil)) == string(r.digest)
}
