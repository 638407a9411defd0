// Package signature verifies the ed25519 signatures of app packages. It accepts signatures made with minisign or with
// `ssh-keygen -Y sign`.
//
// A signature covers either the package's bytes or its digest line, as `ganglion
// artifact push` prints it. The second kind can be checked without the package. It
// is the only way to sign a directory, which becomes a package only when it is
// pushed.
//
// This package does no I/O of its own. Callers decide which keys are trusted, and what follows from a check.
package signature

import (
	"bytes"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode/utf8"

	"aead.dev/minisign"
	"github.com/hiddeco/sshsig"
	"golang.org/x/crypto/ssh"

	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
)

const (
	// Namespace is what an SSH signature must have been made for: ssh-keygen -Y
	// sign -n ganglion.
	Namespace = "ganglion"
	// MaxSize is the largest signature, in bytes. Those in use have 300 to 500.
	MaxSize = 4 << 10
	// MaxLegacy is the largest content, in bytes, for which a legacy minisign signature is checked, because that reads
	// the content into memory.
	MaxLegacy = 64 << 20

	// prehashSize is the size in bytes of the file hash that minisign signs in its pre-hashed mode. verifyLegacy refuses
	// content of this size, because it could be such a hash.
	prehashSize = 64
)

var (
	// ErrOtherKey is returned by Check for a signature that another key made.
	ErrOtherKey = errors.New("another key made this signature")
	// ErrBad is returned by Check for a signature that does not match: the package
	// or the signature has been altered.
	ErrBad = errors.New("the signature does not match")
	// ErrNeedsContent is returned by Check if the check needs the package's bytes.
	ErrNeedsContent = errors.New("the package is needed to check this signature")
)

// Signature is a parsed signature. It proves nothing before it is checked.
type Signature struct {
	text string
	mini *minisign.Signature // exactly one of mini and ssh is set
	ssh  *sshsig.Signature
}

// Parse reads the text of a signature file.
func Parse(b []byte) (Signature, error) {
	switch {
	case len(b) > MaxSize:
		return Signature{}, fmt.Errorf("read signature: it has more than %d bytes", MaxSize)
	case !utf8.Valid(b) && bytes.HasPrefix(b, []byte("untrusted comment:")):
		// The mesh stores signatures as UTF-8 text. The invalid bytes cannot be fixed here, because the signature also
		// covers its own comment line.
		return Signature{}, errors.New("read signature: its comment, by default the name of the signed file, is not UTF-8; sign again with minisign -S -t COMMENT")
	case !utf8.Valid(b):
		return Signature{}, errors.New("read signature: it is not text; want the output of minisign or ssh-keygen -Y sign")
	}

	s := Signature{text: string(b)}
	if strings.HasPrefix(s.text, "-----BEGIN ") {
		return s.parseSSH(b)
	}
	s.mini = &minisign.Signature{}
	if err := s.mini.UnmarshalText(b); err != nil {
		return Signature{}, errors.New("read signature: it is neither of minisign nor of ssh-keygen -Y sign")
	}
	return s, nil
}

func (s Signature) parseSSH(b []byte) (Signature, error) {
	block, rest := pem.Decode(b)
	if block == nil || block.Type != sshsig.PEMType || len(bytes.TrimSpace(rest)) > 0 {
		return Signature{}, errors.New("read signature: found no SSH signature, or more than one; want the output of ssh-keygen -Y sign")
	}
	var err error
	if s.ssh, err = sshsig.ParseSignature(block.Bytes); err != nil {
		return Signature{}, fmt.Errorf("read SSH signature: %w", err)
	}
	switch {
	case s.ssh.PublicKey.Type() != ssh.KeyAlgoED25519 || s.ssh.Signature.Format != ssh.KeyAlgoED25519:
		return Signature{}, fmt.Errorf("read SSH signature: it is by a key of type %.40q; only %s is taken", s.ssh.PublicKey.Type(), ssh.KeyAlgoED25519)
	case s.ssh.Namespace != Namespace:
		return Signature{}, fmt.Errorf("read SSH signature: it was made for %.40q; sign with ssh-keygen -Y sign -n %s", s.ssh.Namespace, Namespace)
	}
	return s, nil
}

// String is the text that was parsed.
func (s Signature) String() string { return s.text }

// KeyID returns the id of the key that the signature claims to be made by, in the format of Key.ID.
func (s Signature) KeyID() string {
	if s.ssh != nil {
		return ssh.FingerprintSHA256(s.ssh.PublicKey)
	}
	return minisignID(s.mini.KeyID)
}

// Check verifies that s is k's signature of the package with the given digest. It first checks whether the digest line was
// signed. If not, it calls the open function once and verifies the package's whole content, or returns ErrNeedsContent if
// that function is nil. Read errors are returned unchanged.
func (s Signature) Check(k Key, digest string, open func() (io.ReadCloser, error)) error {
	if s.KeyID() != k.ID() || (s.ssh != nil) != (k.ssh != nil) {
		return ErrOtherKey
	}
	for _, line := range []string{digest + "\n", digest} { // the signed digest file may or may not end in a newline
		if s.verifyContent(k, strings.NewReader(line)) == nil {
			return nil
		}
	}

	if open == nil {
		return ErrNeedsContent
	}
	r, err := open()
	if err != nil {
		return err
	}
	return errors.Join(s.verifyContent(k, r), r.Close())
}

// verifyContent verifies that s is k's signature of the content of r.
func (s Signature) verifyContent(k Key, r io.Reader) error {
	if s.ssh != nil {
		in := &errorRecordingReader{r: r}
		err := sshsig.Verify(in, s.ssh, k.ssh, s.ssh.HashAlgorithm, Namespace)
		switch {
		case in.err != nil:
			return in.err
		case err != nil:
			return ErrBad
		}
		return nil
	}

	if s.mini.Algorithm == minisign.EdDSA {
		return s.verifyLegacy(k, r)
	}
	hashed := minisign.NewReader(r)
	if _, err := io.Copy(io.Discard, hashed); err != nil {
		return err
	}
	if !hashed.Verify(k.mini, []byte(s.text)) {
		return ErrBad
	}
	return nil
}

// verifyLegacy checks a legacy minisign signature, which signs the content directly. Modern signatures sign the content's
// 64-byte hash instead. An attacker can relabel a modern signature as legacy, and it is then valid for a file that contains
// just that hash. To prevent this, content of exactly 64 bytes is rejected.
func (s Signature) verifyLegacy(k Key, r io.Reader) error {
	content, err := io.ReadAll(io.LimitReader(r, MaxLegacy+1))
	switch {
	case err != nil:
		return err
	case len(content) > MaxLegacy:
		return fmt.Errorf("a legacy minisign signature is checked of at most %s: sign without -l, with minisign 0.10 or later", bytesize.Binary(MaxLegacy))
	case len(content) == prehashSize, !minisign.Verify(k.mini, content, []byte(s.text)):
		return ErrBad
	}
	return nil
}

// errorRecordingReader remembers a read error, so that it can be told apart from a bad signature.
type errorRecordingReader struct {
	r   io.Reader
	err error
}

func (r *errorRecordingReader) Read(p []byte) (int, error) {
	n, err := r.r.Read(p)
	if err != nil && !errors.Is(err, io.EOF) {
		r.err = err
	}
	return n, err
}
