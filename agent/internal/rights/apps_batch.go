package rights

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
)

// CheckCoversProject refuses operations that stand for a project, if they would also concern a part of it that the
// caller's token does not cover. The caller cannot see that part, so the error does not name it.
func (c Caller) CheckCoversProject(st *state.State, req api.BatchRequest) error {
	rights := c.Rights()
	if req.Project == "" || !rights.Scoped() {
		return nil
	}
	hidden := slices.DeleteFunc(state.KeysOf(st.DeclarationsInSet(req.Project)), rights.Covers)
	for _, op := range req.Operations {
		if slices.ContainsFunc(hidden, func(key string) bool { return alsoConcerns(st, op, key) }) {
			return c.projectOutOfScope(op.Action, req.Project)
		}
	}
	return nil
}

// CheckCoversApply refuses the rollback of a project, unless the caller's token covers all apps that it concerns.
func (c Caller) CheckCoversApply(project string, apps []state.App) error {
	if slices.ContainsFunc(apps, func(a state.App) bool { return !c.Rights().Covers(a.Spec.Name) }) {
		return c.projectOutOfScope(api.BatchRollback, project)
	}
	return nil
}

func (c Caller) projectOutOfScope(action api.BatchAction, project string) error {
	return api.Errorf(api.CodeDenied, "%s %s: the project has more than operator %s may change (%s); name single apps, or ask for a token with more rights",
		clip.Text(string(action)), clip.Text(project), c.Operator.Name, c.Operator.Rights)
}

// alsoConcerns reports whether an operation on a whole project, of which op is a part, would change a declaration.
func alsoConcerns(st *state.State, op api.Operation, key string) bool {
	app, isApp := st.App(key)
	if !isApp {
		return op.Action == api.BatchDelete
	}
	switch op.Action {
	case api.BatchStop:
		return !app.Stopped
	case api.BatchStart:
		return app.Stopped || len(app.StoppedCopies)+len(app.RuleStops) > 0
	case api.BatchRestart:
		return !app.IsJob()
	case api.BatchDismiss:
		_, res := st.Apply(st.Revision()+1, state.Command{Dismiss: &state.DismissAppWarnings{App: key}})
		return res.Changed
	case api.BatchBackup:
		_, saved := app.Spec.Backup()
		return saved
	case api.BatchMove, api.BatchRecover:
		return len(app.Homes) > 0
	case api.BatchRollback: // only the apps that got their versions from one apply go back together
		target, _ := st.App(op.Target)
		givenUp, _ := app.RolledBackVersion()
		return !app.Spec.Once && givenUp == "" && st.RollbackVersion(app) != "" && lastAppliedIndex(app) == lastAppliedIndex(target)
	}
	return op.Action == api.BatchDelete
}

// lastAppliedIndex returns the log index of the last entry in an app's history, or 0.
func lastAppliedIndex(app state.App) uint64 {
	if len(app.History) == 0 {
		return 0
	}
	return app.History[len(app.History)-1].Index
}
