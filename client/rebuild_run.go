package client

import (
	"archive/tar"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/workload/artifact"
	"github.com/ganglion-mesh/ganglion/workload/restic"
)

// RebuildResult is what a Rebuild has done, also if it has failed.
type RebuildResult struct {
	Created  *api.InitResponse   // nil: the mesh was there
	Restored []topology.CopyData // the copies that have their data
	Waiting  []WaitingCopy
}

// WaitingCopy is a copy whose data is not back.
type WaitingCopy struct {
	Copy string
	Why  error
}

// Run carries the plan out, and returns when each copy has its data or cannot get it now. timeout
// limits a restore that makes no progress; 0 is 10 minutes.
// After any failure, a new plan goes on from there.
func (r *Rebuild) Run(ctx context.Context, timeout time.Duration) (done RebuildResult, err error) {
	defer r.client.progress("")
	if r.Creates {
		created, err := r.client.Init(ctx, api.InitRequest{Name: r.Mesh})
		if err != nil {
			return done, err
		}
		done.Created = &created
	}
	if !r.Resumes {
		if err := r.declare(ctx); err != nil {
			return done, err
		}
	}
	if ChangesHosts(r.Changes) { // agents restart for them, and copies may need their paths
		if err := r.client.AwaitHostBlocks(ctx, timeout); err != nil {
			return done, err
		}
	}
	// One at a time, because the choice of a host counts only the copies that are placed.
	var taken []api.Backup
	for _, cp := range r.Copies {
		restored, err := r.restoreCopy(ctx, cp, timeout, &taken)
		switch {
		case ctx.Err() != nil:
			return done, ctx.Err()
		case err != nil:
			done.Waiting = append(done.Waiting, WaitingCopy{cp.Copy, err})
		default:
			done.Restored = append(done.Restored, restored)
		}
	}
	for _, line := range misfits(r.saved.Apps(), taken) {
		r.client.notifyf(NoticeWarning, "%s", line)
	}
	done.Restored = slices.DeleteFunc(done.Restored, func(d topology.CopyData) bool {
		err := r.awaitLoad(ctx, d, timeout)
		if err != nil {
			done.Waiting = append(done.Waiting, WaitingCopy{d.Copy, err})
		}
		return err != nil
	})
	return done, ctx.Err()
}

// awaitLoad waits until a copy whose app declares a dump has loaded it. Its start may need the data
// of other copies.
func (r *Rebuild) awaitLoad(ctx context.Context, d topology.CopyData, timeout time.Duration) error {
	name, _ := splitTarget(d.Copy)
	app, _ := r.saved.App(name)
	if b, _ := app.Spec.Backup(); b.Dump == nil {
		return nil
	}
	judge := func(_ context.Context, list []AppStatus) verdict {
		return judgeRecovery(api.RecoverResponse{Copy: d.Copy, To: d.Host, Backup: &api.Backup{Dump: true}}, list)
	}
	_, err := r.client.await(ctx, goal{app: name, judge: judge}, limit{timeout: cmp.Or(timeout, 10*time.Minute), renews: true})
	return err
}

// declare restores all but the volumes. Each step can be repeated. The declarations come last,
// because they mark this part as done, and the new mesh then backs itself up.
func (r *Rebuild) declare(ctx context.Context) error {
	c := r.client
	if err := r.restoreSettings(ctx); err != nil {
		return fmt.Errorf("restore the settings: %w", err)
	}
	if err := r.restorePackages(ctx); err != nil {
		return fmt.Errorf("restore the packages: %w", err)
	}
	for _, im := range topology.ImagesOf(r.saved).Named {
		_, err := postOnce[api.ImageName](ctx, c, "/v1/images", api.ImageName{Name: im.Name, Digest: im.Digest})
		if isCode(err, api.CodeNotFound) {
			c.notifyf(NoticeWarning, "image %s is not in the backup; push it again", im.Name)
		} else if err != nil {
			return fmt.Errorf("restore image %s: %w", im.Name, err)
		}
	}
	resp, err := c.Restore(ctx, api.RestoreRequest{Restore: r.restore, NewMesh: true, SecretKeys: r.saved.Trust().SecretKeys})
	for _, name := range resp.LostSecrets {
		c.notifyf(NoticeWarning, "secret %s is lost, because the backup lacks its key; its apps wait for ganglion secret set %[1]s", name)
	}
	return err
}

// restoreSettings restores the settings and the signing policy, which are no part of a Restore.
func (r *Rebuild) restoreSettings(ctx context.Context) error {
	c, s := r.client, r.saved
	for _, setting := range []api.MeshSettings{
		{Rebalance: s.Rebalance().String()}, {ReflexStage: s.ReflexStage().String()},
		{ServiceRange: s.Services().Range().String()}, {ImageRoot: topology.ImagesOf(s).Root()},
	} {
		if _, err := c.SetMesh(ctx, setting); err != nil {
			return err
		}
	}
	if n := s.Network(); n != topology.New().Network() {
		if _, err := c.SetMesh(ctx, api.MeshSettings{CopyRange: n.Range, Link: n.Link, LinkPort: n.Port, LinkMTU: n.MTU}); err != nil {
			return err
		}
	}
	if s.SelfCordon().Off {
		if _, err := c.SetMesh(ctx, api.MeshSettings{SelfCordon: s.SelfCordon().String()}); err != nil {
			return err
		}
	}
	if b := topology.BoundariesOf(s); b != topology.BoundariesOf(topology.New()) {
		if _, err := c.SetMesh(ctx, api.MeshSettings{Boundaries: b}); err != nil {
			return err
		}
	}
	for _, k := range s.Signing().Keys {
		if _, err := c.Trust(ctx, api.TrustRequest{Name: k.Name, Key: k.Key}); err != nil {
			return err
		}
	}
	if !s.Signing().Required {
		return nil
	}
	return c.SetSigning(ctx, api.SigningRequest{Required: true})
}

// restorePackages streams the packages from the repository to the agent.
func (r *Rebuild) restorePackages(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	from, to := io.Pipe()
	dumped := make(chan struct{})
	go func() {
		defer close(dumped)
		to.CloseWithError(r.repo.Dump(ctx, r.Backup, restic.MeshPackages, to))
	}()
	defer func() {
		cancel()
		from.Close()
		<-dumped
	}()
	files := tar.NewReader(from)
	for {
		file, err := files.Next()
		if errors.Is(err, io.EOF) {
			_, err = io.Copy(io.Discard, from) // restic also ends the archive after an error
			return err
		}
		if err != nil {
			return err
		}
		if d, err := artifact.ParseDigest("sha256:" + path.Base(file.Name)); err == nil {
			if err := r.restorePackage(ctx, d, files, file.Size); err != nil {
				return fmt.Errorf("package %s: %w", d.Short(), err)
			}
		}
	}
}

func (r *Rebuild) restorePackage(ctx context.Context, d artifact.Digest, content io.Reader, size int64) error {
	r.client.progress("restoring package " + d.Short())
	if err := r.client.pushSaved(ctx, string(d), content, size); err != nil {
		return err
	}
	for _, text := range topology.SignaturesOf(r.saved, string(d)) {
		if _, err := r.client.SignPackage(ctx, string(d), text); err != nil {
			return err
		}
	}
	return nil
}

// restoreCopy starts a copy from its last backup, and waits for the data. It does not wait until the
// copy is ready, which may need the data of another copy. It adds the backup to taken.
func (r *Rebuild) restoreCopy(ctx context.Context, cp RebuildCopy, timeout time.Duration, taken *[]api.Backup) (topology.CopyData, error) {
	c := r.client
	if cp.Target == "" {
		return topology.CopyData{}, fmt.Errorf("its app declares no backup; to begin without the data: ganglion move %s HOST --empty", cp.Copy)
	}
	c.progress("restoring " + cp.Copy)
	app, _ := splitTarget(cp.Copy)
	st, err := c.Status(ctx, app)
	if d := dataOf(st, cp.Copy); err == nil && d.Number == 0 && d.Moving == nil { // else an earlier run has begun it
		var change *Change[api.RecoverResponse]
		if change, err = c.Recover(ctx, cp.Copy, api.RecoverRequest{Backup: &api.BackupChoice{At: r.at}}); err == nil {
			*taken = append(*taken, *change.Response.Backup)
			for _, line := range change.Response.Doubt.Warnings() {
				c.notifyf(NoticeWarning, "%s", line)
			}
		}
	}
	if err != nil {
		return topology.CopyData{}, err
	}
	judge := func(_ context.Context, list []AppStatus) verdict {
		return judgeArrival(api.RecoverResponse{Copy: cp.Copy, Revision: 1}, list) // any data of this mesh
	}
	result, err := c.await(ctx, goal{app: app, judge: judge}, limit{timeout: cmp.Or(timeout, 10*time.Minute), renews: true})
	if err != nil {
		return topology.CopyData{}, err
	}
	return dataOf(result.Apps[0], cp.Copy), nil
}

func dataOf(st AppStatus, id string) topology.CopyData {
	for _, d := range st.Data {
		if d.Copy == id {
			return d
		}
	}
	return topology.CopyData{}
}
