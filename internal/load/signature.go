package load

import (
	"fmt"
	"io"
	"os"

	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/packages/signature"
)

// SignatureFile reads a signature file, and checks its syntax.
func SignatureFile(path string) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", fmt.Errorf("read signature: %w", err)
	}
	defer f.Close()
	return Signature(path, f)
}

// Signature reads a signature of bounded size and checks its syntax.
func Signature(from string, r io.Reader) (string, error) {
	b, err := io.ReadAll(io.LimitReader(r, signature.MaxSize+1))
	if err != nil {
		return "", fmt.Errorf("read signature %s: %w", from, err)
	}
	if len(b) <= signature.MaxSize {
		b = textfile.Decode(b)
	}
	if _, err := signature.Parse(b); err != nil {
		return "", fmt.Errorf("%s: %w", from, err)
	}
	return string(b), nil
}
