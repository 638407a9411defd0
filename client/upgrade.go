package client

import (
	"context"
	"fmt"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
	"github.com/ganglion-mesh/ganglion/internal/packages/syspackage"
)

// Release holds the deb and rpm files of one release of ganglion. Version and Packages go into the request of an upgrade.
type Release struct {
	Version  string
	Packages []topology.AgentPackage

	files packageSet
}

// OpenRelease reads debs and rpms of ganglion: all of one version, and at most one for a format and
// architecture. It sends nothing. The caller must close the result.
func (c *Client) OpenRelease(ctx context.Context, paths ...string) (*Release, error) {
	r := &Release{files: packageSet{client: c, pathByDigest: map[string]string{}}}
	for _, path := range paths {
		if err := r.addPackageFile(ctx, path); err != nil {
			r.Close()
			return nil, api.Invalidf("upgrade with %s: %w", textfile.QuoteArgForMessage(path), err)
		}
	}
	return r, nil
}

func (r *Release) addPackageFile(ctx context.Context, path string) error {
	file, err := artifact.OpenFileAsPackage(ctx, path)
	if err != nil {
		return err
	}
	r.files.local = append(r.files.local, file)
	info, err := syspackage.Read(file, file.Size)
	if err != nil {
		return err
	}

	if r.Version != "" && info.Release() != r.Version {
		return fmt.Errorf("it has version %s, and the files before it have %s; name the files of one release", info.Release(), r.Version)
	}
	if other, ok := state.PackageFor(r.Packages, info.Format, info.Arch); ok {
		return fmt.Errorf("%s is the %s for %s too; name one of them", textfile.QuoteArgForMessage(r.files.pathByDigest[other.Digest]), info.Format, info.Arch)
	}

	r.Version, r.files.pathByDigest[string(file.Digest)] = info.Release(), path
	r.Packages = append(r.Packages, topology.AgentPackage{Format: info.Format, Arch: info.Arch, Digest: string(file.Digest)})
	return nil
}

// Push uploads the release's deb and rpm files to the mesh, together with any signature files next to them.
func (r *Release) Push(ctx context.Context) error { return r.files.push(ctx) }

// Close closes the files.
func (r *Release) Close() { r.files.close() }
