package packages

import (
	"context"
	"fmt"
	"runtime"

	"github.com/ganglion-mesh/ganglion/workload/artifact"
)

// unpackImage fetches the layers of an image whose own package is here and admitted, and unpacks
// them. The image's package names them by digest, so its signature covers them.
func (j *job) unpackImage(ctx context.Context) error {
	s, d := j.k.cfg.Store.Images, j.ref.Digest
	im, err := s.Read(d)
	if err != nil {
		return err
	}
	p, ok := im.For(runtime.GOARCH)
	if !ok {
		return fmt.Errorf("%w: image %s is not for %s; apply the app again", artifact.ErrRefused, d.Short(), runtime.GOARCH)
	}
	for _, l := range p.Layers {
		if layer := artifact.Digest(l.Digest); !s.UnpackedLayer(layer) {
			if err := j.fetch(ctx, layer); err != nil {
				return err
			}
		}
	}
	j.say("unpacking image " + d.Short())
	_, err = s.Unpack(ctx, d, p)
	return err
}
