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
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/data/restic"
	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// RebuildResult reports the work that Rebuild.Run has done, even if it failed.
type RebuildResult struct {
	Created  *api.InitResponse   // the result of creating the mesh; nil if the mesh already existed
	Restored []topology.CopyData // the copies that have their data
	Waiting  []WaitingCopy
}

// WaitingCopy is a copy whose data could not be restored.
type WaitingCopy struct {
	Copy string
	Why  error
}

// Run carries out the plan, and returns when each copy has its data or cannot get it now. timeout limits a restore that
// makes no progress; 0 is 10 minutes. After a failure, a new plan continues where this one stopped.
func (r *Rebuild) Run(ctx context.Context, timeout time.Duration) (done RebuildResult, err error) {
	defer r.client.showProgress("")
	if r.Creates {
		created, err := r.client.Init(ctx, api.InitRequest{Name: r.Mesh})
		if err != nil {
			return done, err
		}
		done.Created = &created
	}
	if !r.Resumes {
		if err := r.restoreMeshState(ctx); err != nil {
			return done, err
		}
	}
	// Let the hosts apply their restored settings first. That restarts the agents, and copies may depend on those settings.
	if changesHosts(r.Changes) {
		if err := r.client.AwaitHostBlocks(ctx, timeout); err != nil {
			return done, err
		}
	}

	// Restore one copy at a time, because the choice of a host considers only the copies that are already placed.
	var usedBackups []api.Backup
	for _, cp := range r.Copies {
		restored, err := r.restoreCopy(ctx, cp, timeout, &usedBackups)
		switch {
		case ctx.Err() != nil:
			return done, ctx.Err()
		case err != nil:
			done.Waiting = append(done.Waiting, WaitingCopy{cp.Copy, err})
		default:
			done.Restored = append(done.Restored, restored)
		}
	}

	for _, line := range backupMismatchWarnings(r.savedState.Apps(), usedBackups) {
		r.client.notifyf(NoticeWarning, "%s", line)
	}
	done.Restored = slices.DeleteFunc(done.Restored, func(d topology.CopyData) bool {
		err := r.awaitDumpLoad(ctx, d, timeout)
		if err != nil {
			done.Waiting = append(done.Waiting, WaitingCopy{d.Copy, err})
		}
		return err != nil
	})
	return done, ctx.Err()
}

// awaitDumpLoad waits until a restored copy has loaded its database dump, if it has one. Call it only after restoring all
// copies, because this one may be unable to start without the others.
func (r *Rebuild) awaitDumpLoad(ctx context.Context, d topology.CopyData, timeout time.Duration) error {
	name, _ := splitTarget(d.Copy)
	app, _ := r.savedState.App(name)
	if b, _ := app.Spec.Backup(); b.Dump == nil {
		return nil
	}
	judge := func(_ context.Context, list []AppStatus) progressVerdict {
		return judgeRecovery(api.RecoverResponse{Copy: d.Copy, To: d.Host, Backup: &api.Backup{Dump: true}}, list)
	}
	_, err := r.client.awaitCondition(ctx, waitCondition{app: name, judge: judge}, waitLimit{timeout: cmp.Or(timeout, 10*time.Minute), resetsOnProgress: true})
	return err
}

// restoreMeshState restores everything except volume data. Each step is safe to repeat. The declarations come last, because
// a resumed rebuild skips this function once they exist. They also turn on backups of the new mesh, which must not capture a
// half-restored state.
func (r *Rebuild) restoreMeshState(ctx context.Context) error {
	c := r.client
	if err := r.restoreSettings(ctx); err != nil {
		return fmt.Errorf("restore the settings: %w", err)
	}
	if err := r.restorePackages(ctx); err != nil {
		return fmt.Errorf("restore the packages: %w", err)
	}
	for _, im := range state.ImagesOf(r.savedState).Named {
		_, err := postOnce[api.ImageName](ctx, c, "/v1/images", api.ImageName{Name: im.Name, Digest: im.Digest})
		if isCode(err, api.CodeNotFound) {
			c.notifyf(NoticeWarning, "image %s is not in the backup; push it again", im.Name)
		} else if err != nil {
			return fmt.Errorf("restore image %s: %w", im.Name, err)
		}
	}
	resp, err := c.restore(ctx, wire.RestoreRequest{Restore: r.restore, NewMesh: true, SecretKeys: r.savedState.Trust().SecretKeys})
	for _, name := range resp.LostSecrets {
		c.notifyf(NoticeWarning, "secret %s is lost, because the backup lacks its key; its apps wait for ganglion secret set %[1]s", name)
	}
	return err
}

// restoreSettings restores the mesh settings and the signing policy, which Client.Restore does not cover.
func (r *Rebuild) restoreSettings(ctx context.Context) error {
	c, s := r.client, r.savedState
	for _, setting := range []api.MeshSettings{
		{Rebalance: s.RebalanceSetting().String()}, {ReflexStage: s.RuleRolloutPolicy().String()},
		{ServiceRange: s.Services().Range().String()}, {ImageRoot: state.ImagesOf(s).RunAsRootSetting()},
	} {
		if _, err := c.SetMesh(ctx, setting); err != nil {
			return err
		}
	}

	if n := s.Network(); n != state.New().Network() {
		if _, err := c.SetMesh(ctx, api.MeshSettings{CopyRange: n.Range, Link: n.Link, LinkPort: n.Port, LinkMTU: n.MTU, PrivateRanges: n.Private}); err != nil {
			return err
		}
	}
	if s.SelfCordon().Off {
		if _, err := c.SetMesh(ctx, api.MeshSettings{SelfCordon: s.SelfCordon().String()}); err != nil {
			return err
		}
	}
	if b := state.TrustBoundariesOf(s); b != state.TrustBoundariesOf(state.New()) {
		if _, err := c.SetMesh(ctx, api.MeshSettings{Boundaries: b}); err != nil {
			return err
		}
	}

	for _, k := range s.SigningPolicy().Keys {
		if _, err := c.Trust(ctx, api.TrustRequest{Name: k.Name, Key: k.Key}); err != nil {
			return err
		}
	}
	if !s.SigningPolicy().Required {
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
			// restic writes a well-formed tar archive even when it fails. Drain the pipe to learn its exit status.
			_, err = io.Copy(io.Discard, from)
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
	r.client.showProgress("restoring package " + d.Short())
	if err := r.client.pushBackedUpPackage(ctx, string(d), content, size); err != nil {
		return err
	}
	for _, text := range state.SignaturesOf(r.savedState, string(d)) {
		if _, err := r.client.SignPackage(ctx, string(d), text); err != nil {
			return err
		}
	}
	return nil
}

// restoreCopy restores a copy from its latest backup, which it appends to usedBackups. It waits for the data to arrive. It
// does not wait for readiness, which may depend on copies that are not restored yet.
func (r *Rebuild) restoreCopy(ctx context.Context, cp RebuildCopy, timeout time.Duration, usedBackups *[]api.Backup) (topology.CopyData, error) {
	c := r.client
	if app, _ := splitTarget(cp.Copy); slices.Contains(r.Clusters, app) {
		return topology.CopyData{}, api.Errorf(api.CodeNotFound,
			"its dump needs a running cluster; start each copy with ganglion move %s HOST --empty, and then run ganglion backup restore %s", cp.Copy, app)
	}
	if cp.Target == "" {
		return topology.CopyData{}, fmt.Errorf("its app declares no backup; to begin without the data: ganglion move %s HOST --empty", cp.Copy)
	}

	c.showProgress("restoring " + cp.Copy)
	app, _ := splitTarget(cp.Copy)
	st, err := c.Status(ctx, app)
	if d := dataOfCopy(st, cp.Copy); err == nil && d.Number == 0 && d.Moving == nil { // otherwise an earlier run has already begun to restore this copy
		err = r.beginRestore(ctx, cp.Copy, usedBackups)
	}
	if err != nil {
		return topology.CopyData{}, err
	}

	judge := func(_ context.Context, list []AppStatus) progressVerdict {
		// Ask for the lowest possible revision, so that any completed restore counts, even one from an earlier attempt.
		return judgeDataArrival(api.RecoverResponse{Copy: cp.Copy, Revision: 1}, list)
	}
	result, err := c.awaitCondition(ctx, waitCondition{app: app, judge: judge}, waitLimit{timeout: cmp.Or(timeout, 10*time.Minute), resetsOnProgress: true})
	if err != nil {
		return topology.CopyData{}, err
	}
	return dataOfCopy(result.Apps[0], cp.Copy), nil
}

func dataOfCopy(st AppStatus, id string) topology.CopyData {
	for _, d := range st.Data {
		if d.Copy == id {
			return d
		}
	}
	return topology.CopyData{}
}

// beginRestore begins to restore a copy from its default backup, and adds that backup to used. It takes one that may be empty
// too, because it holds the data that the copy last had.
func (r *Rebuild) beginRestore(ctx context.Context, id string, used *[]api.Backup) error {
	takeDefault := func(last api.Backup, doubt api.BackupDoubt) (api.Backup, error) {
		for _, line := range doubt.Warnings() {
			r.client.notifyf(NoticeWarning, "%s", line)
		}
		return last, nil
	}
	plan, err := r.client.PlanRecovery(ctx, id, api.RecoverRequest{Backup: &api.BackupChoice{At: r.cutoff}}, RestoreQuestions{Choose: takeDefault})
	if err == nil {
		_, err = plan.Begin(ctx, 0)
	}
	if err == nil {
		*used = append(*used, *plan.Planned.Backup)
	}
	return err
}
