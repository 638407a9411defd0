package packages

import (
	"crypto/sha256"
	"fmt"
	"hash"
	"io"
	"os"

	"github.com/ganglion-mesh/ganglion/workload/artifact"
)

// Content reads a package (an artifact or image) from this host's store, and hashes it to verify its digest.
type Content struct {
	store  *artifact.Store
	digest artifact.Digest
	sum    hash.Hash
	file   *os.File
}

// NewContent returns a Content for the package with the digest d in store. The package is not opened yet.
func NewContent(store *artifact.Store, d artifact.Digest) *Content {
	return &Content{store: store, digest: d, sum: sha256.New()}
}

// Open opens the package. Reads from it are hashed.
func (c *Content) Open() (io.ReadCloser, error) {
	f, err := c.store.Open(c.digest)
	if err != nil {
		return nil, err
	}
	c.file = f
	return c, nil
}

func (c *Content) Read(p []byte) (int, error) {
	n, err := c.file.Read(p)
	c.sum.Write(p[:n])
	return n, err
}

// Close closes the package.
func (c *Content) Close() error { return c.file.Close() }

// Whole reports whether the bytes read match the package's digest.
func (c *Content) Whole() bool {
	return fmt.Sprintf("sha256:%x", c.sum.Sum(nil)) == string(c.digest)
}
