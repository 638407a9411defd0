package client

import "context"

// Dismiss ends an app's notices about past events: lost writes, a failed restore, and a version that was rolled back.
func (c *Client) Dismiss(ctx context.Context, app string) error {
	return errorOnly(postOnce[ignoredBody](ctx, c, appPath(app, "dismiss"), nil))
}
