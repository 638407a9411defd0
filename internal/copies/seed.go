package copies

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/packages/appfiles"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// volumeSeed is the initial content, owner and mode of a volume that declares any of them.
type volumeSeed struct {
	volume      string
	digest      string // digest of the package with the initial content; empty if there is none
	owner, mode string
	ownerCopy   workload.CopyID // the copy whose directory has the volume
	dir         string          // path of the volume inside the directory of ownerCopy
}

// volumeSeedsOf lists the volumes of a copy that need initial content, an owner or a mode. That includes shared volumes that
// belong to other apps.
func volumeSeedsOf(a state.Assignment) (list []volumeSeed) {
	for _, name := range slices.Sorted(maps.Keys(a.Spec.Volumes)) {
		v := a.Spec.Volumes[name]
		s := volumeSeed{name, v.Source, v.Owner, v.Mode, workload.CopyID(a.Placement.Key()), a.Spec.VolumeDir(name)}
		if i := slices.IndexFunc(a.Borrowed, func(b state.Borrowed) bool { return b.Volume == name }); i >= 0 {
			b := a.Borrowed[i]
			s = volumeSeed{name, b.Source, b.Owner, b.Mode, workload.CopyID(b.Lender), b.Dir}
		}
		if s.digest+s.owner+s.mode != "" {
			list = append(list, s)
		}
	}
	return list
}

// maxKeptFiles bounds the file names in an app.files_kept event.
const maxKeptFiles = 20

// seedVolumes writes the declared initial content into a copy's volumes. The copy must be stopped. Call it before preparing
// the bind mounts: that step creates subdirectories, which would make a new volume look used.
func (r *runner) seedVolumes(ctx context.Context, fastRestart bool) error {
	if fastRestart && r.seededGeneration == r.assignment.spec.Generation {
		return nil
	}
	for _, s := range r.assignment.seeds {
		kept, err := r.seedVolume(ctx, s)
		if err != nil {
			return r.wrapMissingSourceError(fmt.Errorf("apply the source of volume %s: %w", s.volume, err))
		}
		if n := min(len(kept), maxKeptFiles); n > 0 {
			r.outbox.recordEvent(workload.CopyEvent{Kind: workload.NoteFilesKept}, events.AppFilesKept{Volume: s.volume, Files: kept[:n], More: len(kept) - n})
		}
	}
	r.seededGeneration = r.assignment.spec.Generation
	return nil
}

func (r *runner) seedVolume(ctx context.Context, s volumeSeed) (kept []string, err error) {
	declared := r.assignment.app.Volumes[s.volume]
	v := appfiles.Volume{
		Own: r.m.cfg.Volumes.CopyDir(s.ownerCopy), Dir: s.dir, Digest: s.digest,
		File: declared.File, KeepFirst: declared.KeepFirst, Borrowed: s.ownerCopy != r.id,
	}
	if s.digest != "" {
		st := r.m.cfg.sourceDownloadState(s.digest)
		if v.Source = st.Dir; !st.Ready {
			return nil, errors.New(st.Why)
		}
	}

	shared := declared.Shared || s.ownerCopy != r.id
	if shared {
		if err := r.volumes().Share(ctx, s.ownerCopy, s.dir, "", false); err != nil {
			return nil, err
		}
		r.m.seedMu.Lock()
		defer r.m.seedMu.Unlock()
	}

	if r.assignment.spec.Container == nil {
		v.ForAll = shared // all users may write to a shared volume, since each app has its own user
	} else if _, user, err := r.secrets.reserveUser(ctx, r.assignment.spec); err != nil {
		return nil, err
	} else {
		owner, mode := ownerAndMode(intent.File{Owner: s.owner, Mode: s.mode}, r.expectedWriterOfPath(declared.Path, user))
		if v.Owner, v.Mode = &owner, mode; user.UID != 0 {
			v.Owner = &user
		}
	}
	return v.Update(ctx)
}
