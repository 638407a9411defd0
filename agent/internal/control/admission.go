package control

import (
	"cmp"
	"context"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/rights"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
)

// admittedRequest is the result of the part that plan and apply share, for a request that passed it.
type admittedRequest struct {
	// put is the command that an apply commits and a plan previews. Its declarations are validated. For a caller who is not an
	// administrator, they omit host settings that merely repeat what someone else has declared. Its secrets are not yet encrypted.
	put state.PutIntents
	// uncompared has a warning for each secret value that the caller may not compare with the stored one.
	uncompared []string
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

// admit runs all checks of a declaration that the Raft state machine does not make itself, and builds its command. An
// apply is admit and commitAdmitted; a plan is admit and preview.
func (ctl *Control) admit(ctx context.Context, tx *transaction, st *state.State, req api.ApplyRequest) (a admittedRequest, err error) {
	intents, err := admit.CheckIntents(req.Intents)
	if err != nil {
		return a, err
	}
	if err := cmp.Or(tx.caller.CheckDeclarations(st, req, intents), checkProjectTakeover(st, req),
		CheckPortAndAddressConflicts(st, ctl.pool.Members, intents)); err != nil {
		return a, err
	}

	if slices.ContainsFunc(intents.Apps, func(app intent.App) bool { b, _ := app.Backup(); return b.AtHome() }) {
		if err := admit.CheckBackupsAreReliable(intents.Apps, st, tx.observe(st)); err != nil {
			return a, err
		}
	}

	if !tx.caller.IsAdmin() {
		intents.Hosts = state.WithoutForeignBlocks(st, req.Set, intents.Hosts)
	}
	blocks := state.PutIntents{Intents: intent.Intents{Hosts: intents.Hosts}, Set: req.Set, Prune: req.Prune}
	a.adminOnlyErr = cmp.Or(
		tx.caller.CheckMeshBackup(st, intents.BackupTargets), tx.caller.CheckHostBlocks(state.Changes(st, blocks)),
		tx.caller.CheckRepairConsent(st, intents),
	)
	if a.adminOnlyErr != nil && tx.caller.Rights().Allows(topology.CanWrite) {
		return a, a.adminOnlyErr
	}

	if name, foreign := tx.caller.ForbiddenSecretValue(st, req.Secrets); foreign && tx.caller.Rights().Allows(topology.CanWrite) {
		return a, tx.caller.OutOfScope("apply the value of secret " + clip.Text(name))
	}

	a.awaitData, a.withNewHostSettings = req.AwaitData, stateWithNewHostSettings(st, req, intents)
	if a.waited, err = ctl.checkMounts(ctx, tx, st, a.withNewHostSettings, intents); err != nil {
		return a, err
	}
	hidden, asked := ctl.inspectForNewApps(ctx, tx.caller, st, intents.Apps)
	a.hidden, a.waited = hidden, a.waited || asked

	a.put = state.PutIntents{Intents: intents, Set: req.Set, Prune: req.Prune, Keep: req.Keep}
	if a.put.Far, err = admit.Far(intents); err != nil {
		return a, err
	}
	a.put.Secrets, a.uncompared, err = ctl.planSecretChanges(ctx, tx.caller, st, req, intents)
	return a, err
}

// warnings returns a response that has only the warnings about the request. The planner adds those about worker hosts.
func (a admittedRequest) warnings(caller rights.Caller, st *state.State, obs state.Observations) (w api.ApplyResponse, err error) {
	intents, obs := a.put.Intents, state.AssumeSettingsApplied(a.withNewHostSettings, obs)
	w.HostWarnings = append(hostWarnings(caller, intents, a.withNewHostSettings, obs), repairWarnings(intents, st, obs)...)
	if a.adminOnlyErr != nil {
		w.HostWarnings = append(w.HostWarnings, a.adminOnlyErr.Error())
	}

	empty := slices.DeleteFunc(slices.Clone(intents.Apps), func(app intent.App) bool { return slices.Contains(a.awaitData, app.Name) })
	w.EarlierData = planner.LeftoverDataWarnings(st, obs, intent.Intents{Apps: empty})
	for _, h := range a.hidden {
		if !slices.Contains(a.awaitData, h.App) {
			w.EarlierData = append(w.EarlierData, h.String())
		}
	}
	w.BackupWarnings = admit.BackupWarnings(intents, st, obs)
	w.LinkWarnings = admit.LinkWarnings(intents, st)
	w.UpdateWarnings = append(planner.MemberWarnings(st, intents), planner.UpdateDowntimeWarnings(st, intents)...)

	if obs.Settled { // until all hosts have reported, some labels are not known
		w.UnknownLabels = admit.UnknownLabels(intents, obs)
	}
	w.UnknownLabels = append(w.UnknownLabels, admit.UnknownPlaces(intents, st)...)
	var hosts []string
	for h := range st.EachHost() {
		hosts = append(hosts, h.Name)
	}
	w.Warnings, err = admit.WarningsOnHosts(intents, st.DeclarationsInSet(""), hosts)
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
