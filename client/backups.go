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
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
)

// Backups lists the backups in the targets. A target that cannot be read has an Error in the result.
func (c *Client) Backups(ctx context.Context, q api.BackupQuery) (api.Backups, error) {
	return get[api.Backups](ctx, c, "/v1/backups", queryOf("target", q.Target, "of", q.Of, "mesh", q.Mesh))
}

// TargetCheck is the result of a maintenance run on a backup target, which verifies the repository and prunes old backups.
// The report says how much was read and pruned.
type TargetCheck struct {
	api.BackupChore
	api.CheckReport
}

// CheckBackupTarget makes the leader check a backup target's repository and remove old backups, and waits until that is
// done. A failure is described in the result's Why field. The check continues if ctx ends.
func (c *Client) CheckBackupTarget(ctx context.Context, name string, req api.CheckRequest) (done TargetCheck, err error) {
	if done.BackupChore, err = c.runBackupTargetTask(ctx, "check backup target "+name, name, "check", req); err == nil {
		// The report is optional, so ignore an error.
		done.CheckReport, _ = get[api.CheckReport](ctx, c, "/v1/backup-targets/"+url.PathEscape(name)+"/check", nil)
	}
	return done, err
}

// ExpiredBackups returns the backups in a target that are past their retention, and so are due to be pruned.
func (c *Client) ExpiredBackups(ctx context.Context, name string) ([]api.Backup, error) {
	list, err := c.Backups(ctx, api.BackupQuery{Target: name})
	if err == nil && list.Targets[0].Error != "" {
		err = api.Errorf(api.CodeRejected, "backup target %s: %s", name, list.Targets[0].Error)
	}
	return slices.DeleteFunc(list.Backups, func(b api.Backup) bool { return !b.Expired }), err
}

// InitBackupTarget makes a backup target adopt the repository at its location, or initialises a repository if there is
// none. If the target already has its repository, the call acts like CheckBackupTarget.
func (c *Client) InitBackupTarget(ctx context.Context, name string) (api.BackupChore, error) {
	return c.runBackupTargetTask(ctx, "initialise backup target "+name, name, "init", struct{}{})
}

// BackUpMesh has the leader back up the mesh to a target. It waits like CheckBackupTarget.
func (c *Client) BackUpMesh(ctx context.Context, target string) (api.BackupChore, error) {
	return c.runBackupTargetTask(ctx, "back up the mesh to "+target, target, "mesh", struct{}{})
}

// runBackupTargetTask starts a maintenance task on a backup target through the given API route, and waits until the task has
// ended.
func (c *Client) runBackupTargetTask(ctx context.Context, operation, name, route string, body any) (api.BackupChore, error) {
	before, err := postOnce[api.BackupChore](ctx, c, "/v1/backup-targets/"+url.PathEscape(name)+"/"+route, body)
	if err != nil {
		return before, err
	}

	for wait := 100 * time.Millisecond; sleep.For(ctx, wait); wait = min(wait*3/2, 5*time.Second) {
		m, err := get[api.Mesh](ctx, c, "/v1/mesh", nil)
		if err != nil {
			return before, err
		}
		i := slices.IndexFunc(m.BackupChores, func(x api.BackupChore) bool { return x.Target == name && x.Kind == before.Kind })
		if i < 0 {
			return before, fmt.Errorf("%s: it was deleted meanwhile", operation)
		}
		switch now := m.BackupChores[i]; {
		case now.Running:
		case now.Tried.IsZero(), now.Tried.Equal(before.Tried) && now.Successes == before.Successes && now.Failures == before.Failures:
			return now, fmt.Errorf("%s: the leader or the target has changed meanwhile; try again", operation)
		default:
			return now, nil
		}
	}
	return before, ctx.Err()
}

// RestorePackages uploads the packages in dir, a directory from a backup of the mesh, and returns their number. Each file
// must be named by its hex digest, and is uploaded unchanged.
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
	return c.pushBackedUpPackage(ctx, digest, f, info.Size())
}

// pushBackedUpPackage uploads a package from a backup unchanged, and waits until enough hosts have it.
func (c *Client) pushBackedUpPackage(ctx context.Context, digest string, content io.Reader, size int64) error {
	agent, err := c.apiClient()
	if err != nil {
		return err
	}
	if err := agent.PutArtifact(ctx, digest, "", content, size); err != nil {
		return err
	}
	_, err = c.awaitReplication(ctx, digest)
	return err
}

// DeleteBackupTarget removes a backup target that no app uses. Its repository stays as it is.
func (c *Client) DeleteBackupTarget(ctx context.Context, name string) error {
	resp, err := sendDelete[api.ApplyResponse](ctx, c, "/v1/backup-targets/"+url.PathEscape(name))
	c.warnOfLostProtection(resp)
	return err
}
