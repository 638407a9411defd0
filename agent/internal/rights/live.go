package rights

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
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
	setAllowed := rights.Set == "" || rights.Set == appSet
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
