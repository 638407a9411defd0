package client

import (
	"context"
	"fmt"
	"net/url"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/packages/image/source"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Images lists the pushed images and those of apps.
func (c *Client) Images(ctx context.Context) (api.Images, error) {
	return get[api.Images](ctx, c, "/v1/images", nil)
}

// PushImage uploads an image to the mesh and tags it with the given name. It reads the output of docker save or podman save
// from Config.Stdin, and sends only missing layers. Later applies use this image instead of pulling that name from a
// registry.
func (c *Client) PushImage(ctx context.Context, name string) (pushed api.ImageName, err error) {
	if pushed.Name, err = normalizeImageName(name); err != nil {
		return pushed, err
	}
	mesh, err := c.Images(ctx)
	if err != nil {
		return pushed, err
	}
	if len(mesh.Architectures) == 0 {
		return pushed, errNoImageHosts
	}
	src, err := source.FromReader(ctx, c.cfg.Stdin, name, mesh.Architectures)
	if err != nil {
		return pushed, api.Invalidf("read standard input: %w", terminalSafeError{err})
	}
	defer src.Close()
	c.warnOfMissingArchs(name, src)
	im, err := newResolvedImage(pushed.Name, src.Image, src)
	if err != nil {
		return pushed, err
	}
	if err := (&imagePush{client: c}).push(ctx, im); err != nil {
		return pushed, err
	}
	pushed.Digest = im.digest
	return postOnce[api.ImageName](ctx, c, "/v1/images", pushed)
}

// RemoveImage removes the name of a pushed image, and returns that name in its normalized form. Apps that run the image
// keep it.
func (c *Client) RemoveImage(ctx context.Context, name string) (string, error) {
	name, err := normalizeImageName(name)
	if err != nil {
		return "", fmt.Errorf("image remove: %w", err)
	}
	return name, errorOnly(sendDelete[ignoredBody](ctx, c, "/v1/images/"+url.PathEscape(name)))
}

// normalizeImageName returns the name under which the mesh keeps an image.
func normalizeImageName(typed string) (string, error) {
	name, err := source.NormalizeImageName(typed)
	if err != nil || !syntax.IsImageName(typed) {
		return "", api.Invalidf("%q is not the name of an image, such as shop:1.2; the image itself comes through standard input", typed)
	}
	return name, nil
}
