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
	"github.com/ganglion-mesh/ganglion/internal/front/load"
	"github.com/ganglion-mesh/ganglion/internal/textfile"
	"github.com/ganglion-mesh/ganglion/workload/artifact"
	"github.com/ganglion-mesh/ganglion/workload/signature"
)

// stillRefused drops the refusals that apply would avoid by submitting a valid signature
// from beside the package. To the other refusals it adds why the signature found there is
// not valid.
func (b *packageSet) stillRefused(ctx context.Context, refused []topology.Refusal, keys []signature.Key, online bool) ([]topology.Refusal, error) {
	defer b.client.progress("")
	b.client.progress("checking signatures")
	var left []topology.Refusal
	for _, r := range refused {
		why := errors.New("")
		switch {
		case b.from[r.Package] != "":
			why = b.signedBeside(r.Package, keys)
		case b.urls[r.Package] != "" && online:
			why = b.signedAt(ctx, r.Package, keys)
		case b.urls[r.Package] != "":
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

// signedBeside returns nil if a valid signature lies beside a local package. The error
// describes an invalid signature, and has no text if there is none.
func (b *packageSet) signedBeside(digest string, keys []signature.Key) error {
	i := slices.IndexFunc(b.local, func(l *artifact.Local) bool { return string(l.Digest) == digest })
	found := errors.New("")
	for _, ending := range signatureSuffixes {
		name := filepath.Clean(b.from[digest]) + ending
		text, err := load.SignatureFile(name)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			continue
		case err == nil:
			err = checkFor(text, keys, digest, func() (io.ReadCloser, error) {
				r, err := b.local[i].Reader()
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

// signedAt is signedBeside for a package at a URL. A signature of the content is assumed
// to be valid, because checking it would need the content.
func (b *packageSet) signedAt(ctx context.Context, digest string, keys []signature.Key) error {
	found := errors.New("")
	for _, ending := range signatureSuffixes {
		text, err := fetchSignature(ctx, b.origin, b.urls[digest], ending)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			continue
		case err == nil:
			err = checkFor(text, keys, digest, nil)
		}
		if err == nil || errors.Is(err, signature.ErrNeedsContent) {
			return nil
		}
		found = fmt.Errorf("%s is not accepted: %w", artifact.PlainName(b.urls[digest])+ending, err)
	}
	return found
}

// checkFor checks that text is a signature of the package by one of the keys.
func checkFor(text string, keys []signature.Key, digest string, open func() (io.ReadCloser, error)) error {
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

// trustedKeys parses the keys of a policy. It skips kinds that only a later release knows.
func trustedKeys(lines []string) (keys []signature.Key) {
	for _, line := range lines {
		if k, err := signature.ParseKey(line); err == nil {
			keys = append(keys, k)
		}
	}
	return keys
}

// keysOfMesh returns the signing keys that the mesh trusts.
func (c *Client) keysOfMesh(ctx context.Context) ([]signature.Key, error) {
	p, err := c.Signing(ctx)
	if err != nil {
		return nil, err
	}
	var lines []string
	for _, k := range p.Keys {
		lines = append(lines, k.Key)
	}
	return trustedKeys(lines), nil
}
