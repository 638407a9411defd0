package client

import (
	"context"
	"net/url"
)

// DeleteBackupTarget removes a backup target that no app uses. Its repository stays as it is.
func (c *Client) DeleteBackupTarget(ctx context.Context, name string) error {
	return knownRoute(errOf(remove[ignored](ctx, c, "/v1/backup-targets/"+url.PathEscape(name))))
}
