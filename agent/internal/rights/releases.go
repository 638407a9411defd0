package rights

import "github.com/ganglion-mesh/ganglion/consensus/state"

// CoversReleasedApp reports whether the caller may see an app in a release of a project. The rights do not list an app that
// has left the project since, so a grant for the project decides then.
func (c Caller) CoversReleasedApp(st *state.State, project, app string) bool {
	if owner, _ := st.SetOf(app); owner == project || !c.Rights().Scoped() {
		return c.Rights().Covers(app)
	}
	return c.Rights().CoversProject(project)
}
