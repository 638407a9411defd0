package client

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
	"github.com/ganglion-mesh/ganglion/internal/packages/image"
)

// imagePush uploads images to the mesh. A push is safe to repeat at any point.
type imagePush struct {
	client *Client
	inMesh map[string]bool // the packages that some host has; nil until it is first needed

	checking sync.WaitGroup // checks layers while the next ones are uploaded
}

// push uploads all resolved images to the mesh, and has the agent check each one.
func (s *imageSet) push(ctx context.Context) error {
	p := &imagePush{client: s.client}
	for _, im := range s.images {
		if err := p.push(ctx, im); err != nil {
			return err
		}
	}
	return nil
}

// imagePart is one of the packages that make up an image: a layer, or the image's manifest.
type imagePart struct {
	image.Layer
	label string // for messages, such as "layer 2 of 5 of nginx"
}

// imageParts returns the distinct layers of all platforms, the lowest first, and then the image's manifest.
func imageParts(im *resolvedImage) (parts []imagePart) {
	for _, platform := range im.image.Platforms {
		for _, l := range platform.Layers {
			if !slices.Contains(parts, imagePart{Layer: l}) {
				parts = append(parts, imagePart{Layer: l})
			}
		}
	}
	for i := range parts {
		parts[i].label = fmt.Sprintf("layer %d of %d of %s", i+1, len(parts), textfile.QuoteArgForMessage(im.name))
	}
	return append(parts, imagePart{image.Layer{Digest: im.digest, Size: int64(len(im.content))}, textfile.QuoteArgForMessage(im.name)})
}

// push pushes one image, and retries at another host if the connected host is lost.
func (p *imagePush) push(ctx context.Context, im *resolvedImage) error {
	return p.client.retryOnFailover(ctx, func() error {
		err := p.pushOnce(ctx, im)
		if err != nil {
			p.inMesh = nil // list the packages again: a lost host may have been the only one with a layer
		}
		return err
	})
}

// pushOnce uploads the missing layers of an image, and asks the agent to verify the image. It returns once every layer has
// also been replicated to enough hosts.
func (p *imagePush) pushOnce(ctx context.Context, im *resolvedImage) error {
	defer p.client.showProgress("")
	defer p.checking.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	parts := imageParts(im)
	arrived, spread := make(chan imagePart, len(parts)), make(chan error, 1)
	go func() {
		err := p.awaitPartsReplicated(ctx, arrived)
		if err != nil {
			cancel(err)
		}
		spread <- err
	}()

	size, sent, err := p.sendParts(ctx, im, parts, arrived)
	close(arrived)
	if err != nil {
		cancel(err)
		if spreadErr := <-spread; errors.Is(context.Cause(ctx), spreadErr) { // replication failed first, and so cancelled the upload
			return spreadErr
		}
		return err
	}

	err = p.checkImage(ctx, im)
	p.client.showProgress("waiting until enough hosts have " + textfile.QuoteArgForMessage(im.name))
	if err := cmp.Or(<-spread, err); err != nil {
		return err
	}
	p.client.notifyf(NoticePushed, "%s: %s, %s, of which %s were sent",
		textfile.QuoteArgForMessage(im.name), im.digest, bytesize.Binary(size), bytesize.Binary(sent))
	return nil
}

// sendParts uploads those layers of an image that the mesh lacks, and then the manifest. Each is announced on the channel as
// soon as a host has it. The user gets a line per layer, unless no layer is missing. It returns the total size of the
// layers, and how much of that was sent.
func (p *imagePush) sendParts(ctx context.Context, im *resolvedImage, parts []imagePart, uploaded chan<- imagePart) (size, sent int64, err error) {
	if im.source != nil {
		if err := p.listPackages(ctx); err != nil {
			return 0, 0, err
		}
	}

	toCheck := make(chan imagePart, len(parts))
	defer close(toCheck)
	p.checking.Go(func() {
		for part := range toCheck { // checkImage repeats each error, and an agent of 0.6 cannot check a single layer
			_, _ = post[api.ImageChecked](ctx, p.client, "/v1/images/"+part.Digest+"/check", nil, api.ImageCheck{Layer: true})
		}
	})

	lacks := func(part imagePart) bool { return im.source != nil && !p.inMesh[part.Digest] }
	report := slices.ContainsFunc(parts[:len(parts)-1], lacks)
	for _, part := range parts {
		outcome, n := "already there", int64(0)
		if lacks(part) {
			if err := p.uploadPart(ctx, im, part); err != nil {
				return 0, 0, err
			}
			p.inMesh[part.Digest], outcome, n = true, "sent", part.Size
			if part.Digest != im.digest && part != parts[len(parts)-2] { // checkImage follows the last layer at once
				toCheck <- part
			}
		}
		if uploaded <- part; part.Digest == im.digest {
			break
		}
		if size, sent = size+part.Size, sent+n; report {
			p.client.notifyf(NoticeLayer, "%s: %s, %s, %s", part.label, artifact.Digest(part.Digest).Short(), bytesize.Binary(part.Size), outcome)
		}
	}
	return size, sent, nil
}

// awaitPartsReplicated waits until enough hosts have each part. It runs on its own goroutine, so it reports no progress.
func (p *imagePush) awaitPartsReplicated(ctx context.Context, parts <-chan imagePart) error {
	for part := range parts {
		if _, err := p.client.awaitReplicationQuietly(ctx, part.Digest); err != nil {
			return fmt.Errorf("push %s: %w", part.label, err)
		}
	}
	return nil
}

func (p *imagePush) listPackages(ctx context.Context) error {
	if p.inMesh != nil {
		return nil
	}
	list, err := p.client.Packages(ctx)
	if err != nil {
		return err
	}
	p.inMesh = map[string]bool{}
	for _, a := range list {
		p.inMesh[a.Digest] = len(a.Hosts) > 0
	}
	return nil
}

func (p *imagePush) uploadPart(ctx context.Context, im *resolvedImage, part imagePart) error {
	agent, err := p.client.apiClient()
	if err != nil {
		return err
	}
	l, label := part.Layer, part.label
	show := func(n int64) {
		p.client.showProgress(fmt.Sprintf("pushing %s: %s of %s", label, bytesize.Binary(n), bytesize.Binary(l.Size)))
	}
	show(0)

	name, r := im.name[strings.LastIndexByte(im.name, '/')+1:], io.NopCloser(bytes.NewReader(im.content))
	if l.Digest != im.digest {
		name += ".layer"
		if r, err = im.source.Open(ctx, l.Digest); err != nil {
			return fmt.Errorf("read %s: %w", label, terminalSafeError{err})
		}
	}
	defer r.Close()

	content := &readMeter{r: r, show: show}
	err = agent.PutArtifact(ctx, l.Digest, name, content, l.Size)
	switch unread := content.failed.Load(); {
	case err != nil && unread != nil:
		return fmt.Errorf("read %s: %w; nothing was changed, try again", label, terminalSafeError{*unread})
	case err != nil && api.CodeOf(err) == api.CodeInvalid:
		return fmt.Errorf("push %s: %w; nothing was changed, save or build the image again", label, err)
	case err != nil:
		return fmt.Errorf("push %s: %w; nothing was changed, try again", label, err)
	}
	return nil
}

// checkImage asks the agent to list the image's layers, and to verify that the apps' users and programs exist in them.
func (p *imagePush) checkImage(ctx context.Context, im *resolvedImage) error {
	p.client.showProgress("checking " + textfile.QuoteArgForMessage(im.name))
	for lastProgress := time.Now(); ; sleep.For(ctx, 100*time.Millisecond) {
		out, err := post[api.ImageChecked](ctx, p.client, "/v1/images/"+im.digest+"/check", nil, api.ImageCheck{Apps: im.apps})
		switch {
		case err != nil:
			return fmt.Errorf("check %s: %w", textfile.QuoteArgForMessage(im.name), err)
		case out.Waiting == "":
			return nil
		case !out.Stuck:
			lastProgress = time.Now()
		case time.Since(lastProgress) > stuckTimeout:
			return fmt.Errorf("check %s: %s; nothing was changed", textfile.QuoteArgForMessage(im.name), out.Waiting)
		}
		p.client.showProgress("checking " + textfile.QuoteArgForMessage(im.name) + ": " + out.Waiting)
	}
}
