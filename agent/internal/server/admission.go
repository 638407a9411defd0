package server

import (
	"cmp"
	"net/http"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
)

// admittedRequest is the result of the checks that plan and apply share, for a request that passed them.
type admittedRequest struct {
	// intents holds the validated declarations. For a caller who is not an administrator, it omits host settings that merely
	// repeat what someone else has declared.
	intents intent.Intents
	// awaitData lists the apps into which the caller is about to copy data.
	awaitData []string
	// hidden lists the new volumes that would hide files of hosts.
	hidden []topology.HiddenFiles
	// withNewHostSettings is the mesh's state as it would be with the request's "host" declarations applied.
	withNewHostSettings *state.State
	// waited is true if the checks had to wait for answers from hosts. The caller should then refresh its observations.
	waited bool
	// adminOnlyErr is set if part of the request needs administrator rights that the caller lacks. A read-only caller, who
	// can only make a dry run, sees it as a warning instead of an error.
	adminOnlyErr error
}

// admit runs all checks of a declaration that the Raft state machine does not make itself. Both plan and apply call it.
func (aa *appsAPI) admit(r *http.Request, st *state.State, req api.ApplyRequest) (a admittedRequest, err error) {
	if a.intents, err = admit.CheckIntents(req.Intents); err != nil {
		return a, err
	}
	if err := cmp.Or(checkDeclarationAccess(r, st, req, a.intents), checkProjectTakeover(st, req),
		CheckPortAndAddressConflicts(st, aa.view.pool.Members, a.intents)); err != nil {
		return a, err
	}

	if slices.ContainsFunc(a.intents.Apps, func(app intent.App) bool { b, _ := app.Backup(); return b.AtHome() }) {
		if err := admit.CheckBackupsAreReliable(a.intents.Apps, st, aa.view.leader.Observations(st)); err != nil {
			return a, err
		}
	}

	if !isAdmin(r) {
		a.intents.Hosts = state.WithoutForeignBlocks(st, req.Set, a.intents.Hosts)
	}
	blocks := state.PutIntents{Intents: intent.Intents{Hosts: a.intents.Hosts}, Set: req.Set, Prune: req.Prune}
	a.adminOnlyErr = cmp.Or(
		checkMeshBackupAccess(r, st, a.intents.BackupTargets), checkHostSettingsAccess(r, state.Changes(st, blocks)),
		checkRepairConsentAccess(r, st, a.intents),
	)
	if a.adminOnlyErr != nil && rightsOf(r).Allows(topology.CanWrite) {
		return a, a.adminOnlyErr
	}

	if name, foreign := forbiddenSecretValue(r, st, req.Secrets); foreign && rightsOf(r).Allows(topology.CanWrite) {
		return a, outOfScopeError(r, "apply the value of secret "+clip.Text(name))
	}

	a.awaitData, a.withNewHostSettings = req.AwaitData, stateWithNewHostSettings(st, req, a.intents)
	a.waited, err = aa.view.checkMounts(r.Context(), st, a.withNewHostSettings, a.intents)
	hidden, asked := aa.view.inspectForNewApps(r, st, a.intents.Apps)
	a.hidden, a.waited = hidden, a.waited || asked
	return a, err
}

// warnings returns a response that has only the warnings about the request. The planner adds those about worker hosts.
func (a admittedRequest) warnings(r *http.Request, st *state.State, obs state.Observations) (w api.ApplyResponse, err error) {
	obs = state.AssumeSettingsApplied(a.withNewHostSettings, obs)
	w.HostWarnings = append(hostWarnings(r, a.intents, a.withNewHostSettings, obs), repairWarnings(a.intents, st, obs)...)
	if a.adminOnlyErr != nil {
		w.HostWarnings = append(w.HostWarnings, a.adminOnlyErr.Error())
	}

	empty := slices.DeleteFunc(slices.Clone(a.intents.Apps), func(app intent.App) bool { return slices.Contains(a.awaitData, app.Name) })
	w.EarlierData = planner.LeftoverDataWarnings(st, obs, intent.Intents{Apps: empty})
	for _, h := range a.hidden {
		if !slices.Contains(a.awaitData, h.App) {
			w.EarlierData = append(w.EarlierData, h.String())
		}
	}
	w.BackupWarnings = admit.BackupWarnings(a.intents, st, obs)
	w.LinkWarnings = admit.LinkWarnings(a.intents, st)
	w.UpdateWarnings = append(planner.MemberWarnings(st, a.intents), planner.UpdateDowntimeWarnings(st, a.intents)...)

	if obs.Settled { // until all hosts have reported, some labels are not known
		w.UnknownLabels = admit.UnknownLabels(a.intents, obs)
	}
	w.UnknownLabels = append(w.UnknownLabels, admit.UnknownPlaces(a.intents, st)...)
	var hosts []string
	for h := range st.EachHost() {
		hosts = append(hosts, h.Name)
	}
	w.Warnings, err = admit.WarningsOnHosts(a.intents, st.DeclarationsInSet(""), hosts)
	return w, err
}

// warningLines flattens the warnings of a response into text lines for a plan.
func warningLines(w api.ApplyResponse) []string {
	lines := slices.Concat(w.HostWarnings, w.EarlierData, w.UnknownLabels, w.BackupWarnings, w.LinkWarnings, w.UpdateWarnings)
	for _, finding := range w.Warnings {
		lines = append(lines, admit.WarningText(finding))
	}
	return lines
}

// isAdmin reports whether the caller is root on a host, or has a certificate of the operator role. A user who logged in with
// a token is never an administrator.
func isAdmin(r *http.Request) bool {
	c, err := callerOf(r)
	_, token := operatorOf(r)
	return err == nil && !token && c.isAdmin()
}
