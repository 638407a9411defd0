package client

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/pause"
	"github.com/ganglion-mesh/ganglion/internal/textfile"
	"github.com/ganglion-mesh/ganglion/workload/artifact"
	"github.com/ganglion-mesh/ganglion/workload/image"
)

// imagePush sends images to the mesh. It is safe to repeat at any point.
type imagePush struct {
	client *Client
	has    map[string]bool // the packages that some host has; nil until it is first needed
}

// push pushes and checks all images.
func (s *imageSet) push(ctx context.Context) error {
	p := &imagePush{client: s.client}
	for _, im := range s.images {
		if err := p.push(ctx, im); err != nil {
			return err
		}
	}
	return nil
}

// push sends the layers that no host has and then the image's own package, each to enough hosts.
// Last it has the agent check the image.
func (p *imagePush) push(ctx context.Context, im *resolvedImage) error {
	var layers []image.Layer
	for _, platform := range im.image.Platforms {
		layers = append(layers, platform.Layers...)
	}
	slices.SortFunc(layers, func(a, b image.Layer) int { return strings.Compare(a.Digest, b.Digest) })
	layers = slices.Compact(layers)
	var size, sent int64
	for i, l := range layers {
		what := fmt.Sprintf("layer %d of %d of %s", i+1, len(layers), textfile.AsTyped(im.name))
		n, err := p.send(ctx, im, l, what, func() (io.ReadCloser, error) { return im.source.Open(ctx, l.Digest) })
		if err != nil {
			return err
		}
		size, sent = size+l.Size, sent+n
	}
	own := image.Layer{Digest: im.digest, Size: int64(len(im.content))}
	if _, err := p.send(ctx, im, own, textfile.AsTyped(im.name), func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(im.content)), nil }); err != nil {
		return err
	}
	if err := p.check(ctx, im); err != nil {
		return err
	}
	p.client.notifyf(NoticePushed, "%s: %s, %s, of which %s were sent", textfile.AsTyped(im.name), im.digest, artifact.Bytes(size), artifact.Bytes(sent))
	return nil
}

// send sends one package unless the mesh has it, and waits until enough hosts do. It returns the
// bytes that it sent.
func (p *imagePush) send(ctx context.Context, im *resolvedImage, l image.Layer, what string, open func() (io.ReadCloser, error)) (sent int64, err error) {
	if im.source != nil {
		if err := p.listPackages(ctx); err != nil {
			return 0, err
		}
		if !p.has[l.Digest] {
			if err := p.put(ctx, im, l, what, open); err != nil {
				return 0, err
			}
			p.has[l.Digest], sent = true, l.Size
		}
	}
	if _, err := p.client.spread(ctx, l.Digest); err != nil {
		return 0, fmt.Errorf("push %s: %w", what, err)
	}
	return sent, nil
}

func (p *imagePush) listPackages(ctx context.Context) error {
	if p.has != nil {
		return nil
	}
	list, err := p.client.Packages(ctx)
	if err != nil {
		return err
	}
	p.has = map[string]bool{}
	for _, a := range list {
		p.has[a.Digest] = len(a.Hosts) > 0
	}
	return nil
}

func (p *imagePush) put(ctx context.Context, im *resolvedImage, l image.Layer, what string, open func() (io.ReadCloser, error)) error {
	agent, err := p.client.API()
	if err != nil {
		return err
	}
	r, err := open()
	if err != nil {
		return fmt.Errorf("read %s: %w", what, escapedError{err})
	}
	defer r.Close()
	defer p.client.progress("")
	name := im.name[strings.LastIndexByte(im.name, '/')+1:]
	if l.Digest != im.digest {
		name += ".layer"
	}
	content := &meter{r: r, show: func(n int64) {
		p.client.progress(fmt.Sprintf("pushing %s: %s of %s", what, artifact.Bytes(n), artifact.Bytes(l.Size)))
	}}
	err = agent.PutArtifact(ctx, l.Digest, name, content, l.Size)
	switch unread := content.failed.Load(); {
	case err != nil && unread != nil:
		return fmt.Errorf("read %s: %w; nothing was changed, try again", what, escapedError{*unread})
	case err != nil && api.CodeOf(err) == api.CodeInvalid:
		return fmt.Errorf("push %s: %w; nothing was changed, save or build the image again", what, err)
	case err != nil:
		return fmt.Errorf("push %s: %w; nothing was changed, try again", what, err)
	}
	return nil
}

// check has the agent list the layers, and look for the users and programs of the apps in them.
func (p *imagePush) check(ctx context.Context, im *resolvedImage) error {
	defer p.client.progress("")
	p.client.progress("checking " + textfile.AsTyped(im.name))
	for heard := time.Now(); ; pause.For(ctx, 100*time.Millisecond) {
		out, err := post[api.ImageChecked](ctx, p.client, "/v1/images/"+im.digest+"/check", nil, api.ImageCheck{Apps: im.apps})
		switch {
		case err != nil:
			return fmt.Errorf("check %s: %w", textfile.AsTyped(im.name), err)
		case out.Waiting == "":
			return nil
		case !out.Stuck:
			heard = time.Now()
		case time.Since(heard) > stuckFor:
			return fmt.Errorf("check %s: %s; nothing was changed", textfile.AsTyped(im.name), out.Waiting)
		}
		p.client.progress("checking " + textfile.AsTyped(im.name) + ": " + out.Waiting)
	}
}
