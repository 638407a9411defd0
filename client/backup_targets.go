package client

import (
	"context"
	"net/url"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

// Backups lists the backups in the targets. A target that cannot be read has an Error in the result.
func (c *Client) Backups(ctx context.Context, q api.BackupQuery) (api.Backups, error) {
	list, err := get[api.Backups](ctx, c, "/v1/backups", queryOf("target", q.Target, "of", q.Of, "mesh", q.Mesh))
	return list, knownRoute(err)
}

// DeleteBackupTarget removes a backup target that no app uses. Its repository stays as it is.
func (c *Client) DeleteBackupTarget(ctx context.Context, name string) error {
	return knownRoute(errOf(remove[ignored](ctx, c, "/v1/backup-targets/"+url.PathEscape(name))))
}
