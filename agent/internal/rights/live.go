package rights

import (
	"cmp"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

// MayAccessLiveProgram reports whether the caller may access the live program that manages a group of apps. The caller
// needs rights to all of those apps. The caller also needs at least the rights that the program runs with, because its
// recorded input would otherwise leak data.
func (c Caller) MayAccessLiveProgram(st *state.State, appSet string) bool {
	rights := c.Rights()
	if !rights.Scoped() {
		return true
	}
	p, ok := st.Program(appSet)
	beyond := func(key string) bool { return !rights.Covers(key) }
	setAllowed := !rights.HasProjects() || rights.CoversProject(appSet)
	return setAllowed && (!ok || c.TokenRights(st).Includes(p.Rights)) && !slices.ContainsFunc(state.KeysOf(st.DeclarationsInSet(appSet)), beyond)
}

// CheckLiveProgram refuses to deploy a live program whose set, or whose adopted declarations, exceed the caller's token.
func (c Caller) CheckLiveProgram(st *state.State, set string, adopt []string) error {
	foreign := func(key string) bool { return !c.Rights().Covers(key) }
	if !c.MayAccessLiveProgram(st, set) || slices.ContainsFunc(adopt, foreign) || c.Operator.Confined && !ownsProject(c.Operator, st, set) {
		return c.OutOfScope("apply live program " + clip.Text(set))
	}
	return nil
}

// CallerOfProgram returns the caller as whom a live program acts: the holder of the token that applied it, or else an
// administrator.
func CallerOfProgram(st *state.State, p state.Program, now time.Time) (Caller, error) {
	if p.Token == "" {
		return Caller{Local: true}, nil
	}
	op, err := OperatorOfToken(st, p.Token, now)
	if err != nil {
		err = api.Errorf(api.CodeDenied, "it acts with the rights of %s, whose token was revoked or has expired; apply the program again", p.By)
	}
	return Caller{Peer: trust.Peer{Role: trust.RoleToken, Host: p.Token}, Operator: op}.At(topology.CanWrite), err
}

// CheckRemovals refuses to remove declarations, given by their keys, that the caller may not delete.
func (c Caller) CheckRemovals(st *state.State, keys []string) error {
	for _, key := range keys {
		if err := cmp.Or(c.CheckCovers("remove", key), c.CheckAppRemoval(st, key)); err != nil {
			return err
		}
	}
	return nil
}
