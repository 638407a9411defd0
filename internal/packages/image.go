package packages

import (
	"cmp"
	"context"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
	"github.com/ganglion-mesh/ganglion/internal/packages/image"
)

// unpackImage fetches and unpacks the layers of an image whose manifest package is already stored and admitted. That package
// names the layers by digest, so its signature covers them.
func (j *fetchJob) unpackImage(ctx context.Context) error {
	s, d := j.manager.cfg.Store.Images, j.ref.Digest
	im, err := s.Read(d)
	if err != nil {
		return err
	}
	p, ok := im.For(runtime.GOARCH)
	if !ok {
		return fmt.Errorf("%w: image %s is not for %s; apply the app again", artifact.ErrRefused, d.Short(), runtime.GOARCH)
	}

	if err := j.unpackLayers(ctx, p.Layers); err != nil {
		return err
	}
	j.setPhase("unpacking image " + d.Short())
	_, err = s.Unpack(ctx, d, p)
	return err
}

// unpackLayers unpacks each layer as soon as it is fetched and verified, and fetches the next ones meanwhile. Each layer
// has a directory of its own, so their order does not matter here. The job's state shows the progress of the fetch while one runs,
// and then that of the lowest unfinished layer.
func (j *fetchJob) unpackLayers(ctx context.Context, layers []image.Layer) error {
	s := j.manager.cfg.Store.Images
	var fetcher sync.WaitGroup
	defer fetcher.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	var fetching atomic.Bool
	fetched := make(chan error, len(layers))
	fetcher.Go(func() {
		defer fetching.Store(false)
		for i, l := range layers {
			var err error
			if d := artifact.Digest(l.Digest); !s.IsLayerUnpacked(d) {
				err = j.fetch(ctx, d, func(done, _ int64, from string) {
					fetching.Store(true)
					j.setProgress("fetching " + imageProgress(j.ref.Digest, layers, i, done) + fromSourceSuffix(from))
				})
			}
			if fetched <- err; err != nil {
				return
			}
		}
	})

	unpacking, unpackCtx := errgroup.WithContext(ctx)
	unpacking.SetLimit(artifact.LayersAtOnce)
	unpacked := make([]atomic.Bool, len(layers))
	isLowestUnfinished := func(i int) bool {
		for lower := range i {
			if !unpacked[lower].Load() {
				return false
			}
		}
		return true
	}
	for i, l := range layers {
		select {
		case err := <-fetched:
			if err != nil {
				return cmp.Or(unpacking.Wait(), err)
			}
		case <-unpackCtx.Done():
			return cmp.Or(unpacking.Wait(), ctx.Err())
		}
		unpacking.Go(func() error {
			d := artifact.Digest(l.Digest)
			_, err := s.UnpackLayer(unpackCtx, d, func(done int64) {
				if !fetching.Load() && isLowestUnfinished(i) {
					j.setProgress("unpacking " + imageProgress(j.ref.Digest, layers, i, done))
				}
			})
			if err != nil {
				return fmt.Errorf("unpack image %s: layer %d of %d, %s: %w", j.ref.Digest.Short(), i+1, len(layers), d.Short(), err)
			}
			unpacked[i].Store(true)
			return nil
		})
	}
	return unpacking.Wait()
}

// imageProgress formats a progress message for an image, in bytes over all its layers. Earlier layers count as complete, and
// doneBytes is the progress within the current one.
func imageProgress(d artifact.Digest, layers []image.Layer, currentLayer int, doneBytes int64) string {
	var size int64
	for n, l := range layers {
		if size += l.Size; n < currentLayer {
			doneBytes += l.Size
		}
	}
	return fmt.Sprintf("image %s, layer %d of %d: %s of %s", d.Short(), currentLayer+1, len(layers), bytesize.Binary(doneBytes), bytesize.Binary(size))
}
