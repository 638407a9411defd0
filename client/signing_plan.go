package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/load"
	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
	"github.com/ganglion-mesh/ganglion/internal/packages/signature"
)

// recheckUnsignedPackages rechecks the packages that a plan rejected as unsigned, and returns those that Apply would reject
// too. A package passes if a valid signature file lies next to it, because Apply uploads that file. If the file is invalid,
// the reason is added to the rejection.
func (ps *packageSet) recheckUnsignedPackages(ctx context.Context, refused []topology.Refusal, keys []signature.Key, online bool) ([]topology.Refusal, error) {
	defer ps.client.showProgress("")
	ps.client.showProgress("checking signatures")

	var left []topology.Refusal
	for _, r := range refused {
		why := errors.New("")
		switch {
		case ps.pathByDigest[r.Package] != "":
			why = ps.checkLocalSignature(r.Package, keys)
		case ps.urls[r.Package] != "" && online:
			why = ps.checkRemoteSignature(ctx, r.Package, keys)
		case ps.urls[r.Package] != "":
			why = errors.New("whether a signature lies beside it at its address was not looked for")
		}
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		if why == nil {
			continue
		}
		if text := textfile.OneLine(why.Error()); text != "" {
			r.Reason += "; " + text
		}
		left = append(left, r)
	}
	return left, nil
}

// checkLocalSignature returns nil if a valid signature file lies next to a local package. Otherwise the error describes
// the invalid signature, or has an empty text if there is no signature file.
func (ps *packageSet) checkLocalSignature(digest string, keys []signature.Key) error {
	i := slices.IndexFunc(ps.local, func(l *artifact.LocalPackage) bool { return string(l.Digest) == digest })
	found := errors.New("")
	for _, ending := range signatureSuffixes {
		name := filepath.Clean(ps.pathByDigest[digest]) + ending
		text, err := load.SignatureFile(name)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			continue
		case err == nil:
			err = verifySignature(text, keys, digest, func() (io.ReadCloser, error) {
				r, err := ps.local[i].Reader()
				return io.NopCloser(r), err
			})
		}
		if err == nil {
			return nil
		}
		found = fmt.Errorf("%s is not accepted: %w", name, err)
	}
	return found
}

// checkRemoteSignature is checkLocalSignature for a package at a URL. A signature over the content (rather than the
// digest) is assumed to be valid, because checking it would need a download.
func (ps *packageSet) checkRemoteSignature(ctx context.Context, digest string, keys []signature.Key) error {
	found := errors.New("")
	for _, ending := range signatureSuffixes {
		text, err := fetchSignature(ctx, ps.origin, ps.urls[digest], ending)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			continue
		case err == nil:
			err = verifySignature(text, keys, digest, nil)
		}
		if err == nil || errors.Is(err, signature.ErrNeedsContent) {
			return nil
		}
		found = fmt.Errorf("%s is not accepted: %w", artifact.FileNameFromURL(ps.urls[digest])+ending, err)
	}
	return found
}

// verifySignature checks that text is a signature of the package by one of the keys.
func verifySignature(text string, keys []signature.Key, digest string, open func() (io.ReadCloser, error)) error {
	sig, err := signature.Parse([]byte(text))
	if err != nil {
		return err
	}

	err = signature.ErrOtherKey
	for _, k := range keys {
		if k.ID() != sig.KeyID() {
			continue
		}
		if err = sig.Check(k, digest, open); err == nil {
			return nil
		}
	}

	switch {
	case errors.Is(err, signature.ErrOtherKey):
		return fmt.Errorf("key %s has made it, which this mesh does not trust", sig.KeyID())
	case errors.Is(err, signature.ErrBad):
		return errors.New("it is of something else")
	}
	return err
}

// parseTrustedKeys parses the keys of a policy. It skips kinds that only a later release knows.
func parseTrustedKeys(lines []string) (keys []signature.Key) {
	for _, line := range lines {
		if k, err := signature.ParseKey(line); err == nil {
			keys = append(keys, k)
		}
	}
	return keys
}

// trustedSigningKeys returns the signing keys that the mesh trusts.
func (c *Client) trustedSigningKeys(ctx context.Context) ([]signature.Key, error) {
	p, err := c.Signing(ctx)
	if err != nil {
		return nil, err
	}
	var lines []string
	for _, k := range p.Keys {
		lines = append(lines, k.Key)
	}
	return parseTrustedKeys(lines), nil
}
