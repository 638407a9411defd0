package wire

import (
	"context"
	"io"
	"net/url"
)

// BackupFiles is like Cp, but reads from a backup of an app. in must hold a single frame, a BackupFilesStart.
func (c *Client) BackupFiles(ctx context.Context, app, leader string, in io.ReadCloser) (io.ReadCloser, error) {
	return c.exchangeFrames(ctx, "/v1/backup-files/"+url.PathEscape(app)+"/", leader, "", in)
}
