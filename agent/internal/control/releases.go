package control

import (
	"context"
	"maps"
	"slices"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

// admitRelease checks the note and the form of an apply, and returns the command for its release. That is nil for a mesh
// whose level cannot store releases, and for the host blocks that a client commits ahead of the apps.
func admitRelease(st *state.State, req api.ApplyRequest) (*state.BeginRelease, error) {
	if len(req.Note) > state.MaxNoteBytes || !utf8.ValidString(req.Note) || slices.ContainsFunc([]rune(req.Note), unicode.IsControl) {
		return nil, api.Errorf(api.CodeInvalid, "apply: the note must be one line of text, of at most %d bytes", state.MaxNoteBytes)
	}
	if why := st.CheckProjectForm(req.Set, req.Prefixed, req.Intents.Apps); why != nil {
		return nil, mesh.Rejection(why)
	}
	if st.FeatureLevel() < state.WriterLevel || !req.Prune && len(state.KeysOf(req.Intents)) == len(req.Intents.Hosts) {
		return nil, nil
	}
	return &state.BeginRelease{Project: req.Set, Prefixed: req.Prefixed && len(req.Intents.Apps) > 0, Note: req.Note}, nil
}

// releaseBegunAt returns the number of the release of a project that a log entry has begun, or 0.
func releaseBegunAt(st *state.State, project string, index uint64) int {
	for _, r := range slices.Backward(st.Project(project).Releases) {
		if r.Index == index {
			return r.Number
		}
	}
	return 0
}

// listReleases lists the releases of a project, the newest first. A token that does not cover all apps of a release sees
// neither the other apps, nor the secrets, nor why the release failed.
func (ctl *Control) listReleases(ctx context.Context, tx *transaction, project string) ([]api.Release, error) {
	st, _, err := readSet(ctx, tx, "history", project)
	if err != nil {
		return nil, err
	}

	p, list, missingPackagesOf := st.Project(project), []api.Release{}, ctl.missingPackagesFinder(ctx)
	for _, r := range slices.Backward(p.Releases) {
		out := api.Release{Release: r.Release, By: r.By, Versions: map[string]string{}}
		if r.At > 0 {
			out.Applied = new(time.Unix(r.At, 0).UTC())
		}
		for name, released := range r.Apps { // order does not matter
			if tx.caller.CoversReleasedApp(st, project, name) {
				spec, _ := st.DeclarationIn(p, r, name)
				out.Versions[name], out.MissingPackages = released.Version, append(out.MissingPackages, missingPackagesOf(spec)...)
			}
		}
		out.MissingPackages = slices.Compact(slices.Sorted(slices.Values(out.MissingPackages)))

		if len(out.Versions) == len(r.Apps) {
			out.Why, out.Secrets = r.Reason, map[string]int{}
			for _, secret := range r.Secrets {
				out.Secrets[secret.Name] = secret.Version
			}
		}
		list = append(list, out)
	}
	return list, nil
}

// ReleaseQuery names one release.
type ReleaseQuery struct {
	Project string
	Number  int
}

// getRelease returns the declarations of a release's apps, as far as the caller may see them.
func (ctl *Control) getRelease(ctx context.Context, tx *transaction, q ReleaseQuery) (in intent.Intents, _ error) {
	st, _, err := readSet(ctx, tx, "diff", q.Project)
	if err != nil {
		return in, err
	}
	p := st.Project(q.Project)
	r, err := findRelease(p, q.Project, q.Number)
	if err != nil {
		return in, err
	}

	for _, name := range slices.Sorted(maps.Keys(r.Apps)) {
		if !tx.caller.CoversReleasedApp(st, q.Project, name) {
			continue
		}
		spec, ok := st.DeclarationIn(p, r, name)
		if !ok {
			return intent.Intents{}, api.Errorf(api.CodeNotFound, "read release %d of %s: its declarations were too large to keep", q.Number, q.Project)
		}
		in.Apps = append(in.Apps, spec)
	}
	return in.WithExplicitHostNetwork(), nil
}

func findRelease(p state.Project, project string, number int) (state.StoredRelease, error) {
	r, ok := p.Release(number)
	if !ok {
		return r, api.Errorf(api.CodeNotFound, "find release %d of %s: it is not kept; ganglion history %[2]s lists those that are", number, project)
	}
	return r, nil
}
