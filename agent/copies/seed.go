package copies

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/appfiles"
)

// seed is a volume of an order that has a source, an owner or a mode.
type seed struct {
	volume      string
	digest      string // of the source; it may be empty
	owner, mode string
	keeper      workload.CopyID // the copy whose directory has the volume
	dir         string          // in that directory
}

// seedsOf returns the volumes of an assignment that are seeds, the borrowed ones included.
func seedsOf(a topology.Assignment) (list []seed) {
	for _, name := range slices.Sorted(maps.Keys(a.Spec.Volumes)) {
		v := a.Spec.Volumes[name]
		s := seed{name, v.Source, v.Owner, v.Mode, workload.CopyID(a.Placement.Key()), a.Spec.VolumeDir(name)}
		if i := slices.IndexFunc(a.Borrowed, func(b topology.Borrowed) bool { return b.Volume == name }); i >= 0 {
			b := a.Borrowed[i]
			s = seed{name, b.Source, b.Owner, b.Mode, workload.CopyID(b.Lender), b.Dir}
		}
		if s.digest+s.owner+s.mode != "" {
			list = append(list, s)
		}
	}
	return list
}

// mostKept is how many files an event app.files_kept names.
const mostKept = 20

// seedVolumes applies the sources of the volumes of a copy that does not run. It precedes the
// binds, whose subdirectories would make a new volume look used.
func (r *runner) seedVolumes(ctx context.Context, fast bool) error {
	if fast && r.seeded == r.order.spec.Generation {
		return nil
	}
	for _, s := range r.order.seeds {
		kept, err := r.seedVolume(ctx, s)
		if err != nil {
			return r.sourceError(fmt.Errorf("apply the source of volume %s: %w", s.volume, err))
		}
		if n := min(len(kept), mostKept); n > 0 {
			r.outbox.record(workload.Note{Kind: workload.NoteFilesKept}, events.AppFilesKept{Volume: s.volume, Files: kept[:n], More: len(kept) - n})
		}
	}
	r.seeded = r.order.spec.Generation
	return nil
}

func (r *runner) seedVolume(ctx context.Context, s seed) (kept []string, err error) {
	declared := r.order.app.Volumes[s.volume]
	v := appfiles.Volume{
		Own: r.m.cfg.Volumes.CopyDir(s.keeper), Dir: s.dir, Digest: s.digest,
		File: declared.File, KeepFirst: declared.KeepFirst, Borrowed: s.keeper != r.id,
	}
	if s.digest != "" {
		st := r.m.cfg.source(s.digest)
		if v.Source = st.Dir; !st.Ready {
			return nil, errors.New(st.Why)
		}
	}
	shared := declared.Shared || s.keeper != r.id
	if shared {
		if err := r.m.cfg.Volumes.Share(ctx, s.keeper, s.dir, "", false); err != nil {
			return nil, err
		}
		r.m.seeding.Lock()
		defer r.m.seeding.Unlock()
	}
	if r.order.spec.Container == nil {
		v.ForAll = shared // each app has a user of its own
	} else if _, user, err := r.reserveFiles(ctx); err != nil {
		return nil, err
	} else {
		owner, mode := rightsOf(intent.File{Owner: s.owner, Mode: s.mode}, r.writerOf(declared.Path, user))
		if v.Owner, v.Mode = &owner, mode; user.UID != 0 {
			v.Owner = &user
		}
	}
	return v.Update(ctx)
}
