package control

import (
	"cmp"
	"context"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// admittedRequest is the result of the part that plan and apply share, for a request that passed it.
type admittedRequest struct {
	// put is the command that an apply commits and a plan previews. Its declarations are validated. For a caller who is not an
	// administrator, they omit host settings that merely repeat what someone else has declared. Its secrets are not yet encrypted.
	put state.PutIntents
	// uncompared has a warning for each secret value that the caller may not compare with the stored one.
	uncompared []string
	// hidden lists the new volumes that would hide files of hosts.
	hidden []topology.HiddenFiles
	// withoutWireGuard lists the hosts that lack WireGuard, if the request makes the mesh choose its link.
	withoutWireGuard []string
	// withNewHostSettings is the mesh's state as it would be with the request's "host" declarations applied.
	withNewHostSettings *state.State
	// waited is true if the checks had to wait for answers from hosts. The caller should then refresh its observations.
	waited bool
	// redeclares is set if the apps come from the state, and not from the caller.
	redeclares bool
	// adminOnlyErr is set if part of the request needs administrator rights that the caller lacks. A read-only caller, who
	// can only make a dry run, sees it as a warning instead of an error.
	adminOnlyErr error
}

// admit runs all checks of a declaration that the Raft state machine does not make itself, and builds its command. An
// apply is admit and commitAdmitted; a plan is admit and preview.
func (ctl *Control) admit(ctx context.Context, tx *transaction, st *state.State, req api.ApplyRequest) (a admittedRequest, err error) {
	intents, err := admit.CheckIntentsIn(st, req.Intents)
	if err != nil {
		return a, err
	}
	if err := cmp.Or(api.CheckAccept(req.Accept), tx.caller.CheckDeclarations(st, req, intents), checkProjectTakeover(st, req),
		checkPortAndAddressConflicts(st, ctl.pool.Members, intents)); err != nil {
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
	blocks := state.PutIntents{Intents: intent.Intents{Hosts: intents.Hosts}, Set: req.Set, Prune: req.Prune, Shared: req.Shared}
	a.adminOnlyErr = cmp.Or(
		tx.caller.CheckMeshBackup(st, intents.BackupTargets), tx.caller.CheckHostBlocks(state.Changes(st, blocks)),
		tx.caller.CheckRepairConsent(st, intents),
	)
	if a.adminOnlyErr != nil && tx.caller.Rights().Allows(topology.CanWrite) {
		return a, a.adminOnlyErr
	}

	if name, foreign := tx.caller.ForbiddenSecretValue(st, req); foreign && tx.caller.Rights().Allows(topology.CanWrite) {
		return a, tx.caller.OutOfScope("apply the value of secret " + clip.Text(name))
	}

	a.withNewHostSettings = stateWithNewHostSettings(st, req, intents)
	if a.waited, err = ctl.checkMounts(ctx, tx, st, a.withNewHostSettings, intents); err != nil {
		return a, err
	}
	if a.withoutWireGuard, err = ctl.admitNetworks(ctx, tx, st, req, intents); err != nil {
		return a, err
	}
	hidden, asked := ctl.inspectForNewApps(ctx, tx.caller, st, intents.Apps)
	a.hidden, a.waited = hidden, a.waited || asked

	a.put = state.PutIntents{Intents: intents, Set: req.Set, Prune: req.Prune, Keep: req.Keep, AwaitData: req.AwaitData}
	a.put.Shared = req.Shared
	if a.put.Far, err = admit.Far(intents); err != nil {
		return a, err
	}
	a.put.Secrets, a.uncompared, err = ctl.planSecretChanges(ctx, tx.caller, st, req, intents)
	return a, cmp.Or(err, tx.caller.CheckPlannedSecrets(st, req.Set, a.put.Secrets))
}

// admitNew is admit for declarations that do not come from the state. It also refuses rules that can never work.
func (ctl *Control) admitNew(ctx context.Context, tx *transaction, st *state.State, req api.ApplyRequest) (admittedRequest, error) {
	a, err := ctl.admit(ctx, tx, st, req)
	if err != nil {
		return a, err
	}
	return a, admit.CheckRulesCanWork(a.put.Intents, st.DeclarationsInSet(""))
}

// lintReflexes returns the findings about the reflexes of the request.
func (a admittedRequest) lintReflexes(st *state.State) ([]reflexes.Finding, error) {
	var hosts []string
	for h := range st.EachHost() {
		hosts = append(hosts, h.Name)
	}
	return admit.WarningsOnHosts(a.put.Intents, st.DeclarationsInSet(""), hosts)
}
