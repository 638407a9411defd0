package client

import (
	"context"
	"fmt"
	"io"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/pause"
	"github.com/ganglion-mesh/ganglion/workload/artifact"
)

// Backups lists the backups in the targets. A target that cannot be read has an Error in the result.
func (c *Client) Backups(ctx context.Context, q api.BackupQuery) (api.Backups, error) {
	list, err := get[api.Backups](ctx, c, "/v1/backups", queryOf("target", q.Target, "of", q.Of, "mesh", q.Mesh))
	return list, knownRoute(err)
}

// CheckBackupTarget has the leader check the repository of a target and remove old backups, and waits
// for the outcome, which is in Why. The check goes on if ctx ends.
func (c *Client) CheckBackupTarget(ctx context.Context, name string) (api.BackupChore, error) {
	return c.doChore(ctx, "check backup target "+name, name, "check")
}

// InitBackupTarget has a target accept the repository that the leader finds at its location, or
// initialise one if there is none. For a target that has its repository, it is CheckBackupTarget.
func (c *Client) InitBackupTarget(ctx context.Context, name string) (api.BackupChore, error) {
	return c.doChore(ctx, "initialise backup target "+name, name, "init")
}

// BackUpMesh has the leader back up the mesh to a target. It waits like CheckBackupTarget.
func (c *Client) BackUpMesh(ctx context.Context, target string) (api.BackupChore, error) {
	return c.doChore(ctx, "back up the mesh to "+target, target, "mesh")
}

// doChore posts to a route of a target, and waits for the chore that this begins.
func (c *Client) doChore(ctx context.Context, what, name, route string) (api.BackupChore, error) {
	before, err := postOnce[api.BackupChore](ctx, c, "/v1/backup-targets/"+url.PathEscape(name)+"/"+route, struct{}{})
	if err != nil {
		return before, knownRoute(err)
	}
	for wait := 100 * time.Millisecond; pause.For(ctx, wait); wait = min(wait*3/2, 5*time.Second) {
		m, err := get[api.Mesh](ctx, c, "/v1/mesh", nil)
		if err != nil {
			return before, err
		}
		i := slices.IndexFunc(m.BackupChores, func(x api.BackupChore) bool { return x.Target == name && x.Kind == before.Kind })
		if i < 0 {
			return before, fmt.Errorf("%s: it was deleted meanwhile", what)
		}
		switch now := m.BackupChores[i]; {
		case now.Running:
		case now.Tried.IsZero(), now.Tried.Equal(before.Tried) && now.Successes == before.Successes && now.Failures == before.Failures:
			return now, fmt.Errorf("%s: the leader or the target has changed meanwhile; try again", what)
		default:
			return now, nil
		}
	}
	return before, ctx.Err()
}

// RestorePackages pushes the packages in a directory from a backup of the mesh, and returns their
// number. Each file is named by the digits of its digest, and is sent as it is.
func (c *Client) RestorePackages(ctx context.Context, dir string) (int, error) {
	files, err := os.ReadDir(dir)
	if err != nil {
		return 0, api.Invalidf("read packages: %w", err)
	}
	for _, file := range files {
		if _, err := artifact.ParseDigest("sha256:" + file.Name()); err != nil {
			return 0, api.Invalidf("read packages in %s: %q is not named by a digest; name the directory packages of a backup of the mesh", dir, file.Name())
		}
	}
	for i, file := range files {
		if err := c.restorePackage(ctx, filepath.Join(dir, file.Name()), "sha256:"+file.Name()); err != nil {
			return i, fmt.Errorf("push %s: %w", filepath.Join(dir, file.Name()), err)
		}
	}
	return len(files), nil
}

func (c *Client) restorePackage(ctx context.Context, path, digest string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	return c.pushSaved(ctx, digest, f, info.Size())
}

// pushSaved sends a package of a backup as it is.
func (c *Client) pushSaved(ctx context.Context, digest string, content io.Reader, size int64) error {
	agent, err := c.API()
	if err != nil {
		return err
	}
	if err := agent.PutArtifact(ctx, digest, "", content, size); err != nil {
		return err
	}
	_, err = c.spread(ctx, digest)
	return err
}

// DeleteBackupTarget removes a backup target that no app uses. Its repository stays as it is.
func (c *Client) DeleteBackupTarget(ctx context.Context, name string) error {
	return knownRoute(errOf(remove[ignored](ctx, c, "/v1/backup-targets/"+url.PathEscape(name))))
}
