package state

import (
	"cmp"
	"fmt"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// Limits of the state. They bound how much memory commands can make each voter use.
const (
	MaxApps     = 10_000
	MaxHosts    = 10_000
	MaxTokens   = 10_000
	MaxRequests = 4096 // remembered request ids
	MaxID       = 128  // bytes of an id

	maxRequestID = 128
	maxUnproved  = 16
	maxKeyBytes  = 64 << 10
)

func reject(kind topology.RejectKind, format string, args ...any) *topology.Rejected {
	return &topology.Rejected{Kind: kind, Why: fmt.Sprintf(format, args...)}
}

// Result is the outcome of a committed command.
type Result struct {
	Err      *topology.Rejected // not nil: refused, nothing changed
	Revision uint64             // the revision after the command; for a repeated request, after its first application
	Changed  bool               // whether the revision rose
	Repeated bool               // the request was already accepted earlier
	Loan     uint64             // id of the new grant, if the command granted tokens of the action budget
}

// Apply returns the state after a command that was committed at index, and the command's
// result. It depends only on its arguments and never panics. A rejected or repeated command
// returns s itself.
func (s *State) Apply(index uint64, c Command) (*State, Result) {
	refuse := func(r *topology.Rejected) (*State, Result) { return s, Result{Err: r, Revision: s.revision} }
	kind, _, err := c.payload()
	if err != nil {
		return refuse(reject(topology.RejectInvalid, "%v", err))
	}
	if index <= s.revision {
		return refuse(reject(topology.RejectInvalid, "apply %s: index %d is not after revision %d", kind, index, s.revision))
	}
	if len(c.By) > maxBy {
		return refuse(reject(topology.RejectInvalid, "apply %s: the requester's name has %d bytes, the limit is %d", kind, len(c.By), maxBy))
	}
	if len(c.RequestID) > maxRequestID {
		return refuse(reject(topology.RejectInvalid, "apply %s: request id has %d bytes, the limit is %d", kind, len(c.RequestID), maxRequestID))
	}

	// A repeated request gets its first result and changes nothing.
	if c.RequestID != "" {
		if first, ok := s.requests.Get([]byte(c.RequestID)); ok {
			if first.Kind != kind {
				return refuse(reject(topology.RejectConflict, "apply %s: request id %q was used for %s; use a new one", kind, c.RequestID, first.Kind))
			}
			repeated := Result{Revision: first.Revision, Repeated: true}
			if c.Lend != nil {
				repeated.Loan = first.Index
			}
			return s, repeated
		}
	}

	steps, r := c.steps()
	if r != nil {
		return refuse(r)
	}
	next, changed := s, false
	var t *txn
	var events []OutboxEvent
	for _, step := range steps {
		t = newTxn(next, index, step)
		if events, r = t.applyCommand(next, step, events); r != nil {
			return refuse(r)
		}
		next, changed = t.commit(next), changed || t.changed
	}

	next.outbox.add(events, index)
	if c.RequestID != "" {
		t.rememberRequest(kind, c.RequestID)
	}
	res := Result{Revision: next.revision, Changed: changed}
	if c.Lend != nil {
		res.Loan = index
	}
	return next, res
}

// applyCommand applies c to the draft, which began as the state before. events are those of the earlier commands in the same
// log entry. It returns them together with those of c.
func (t *txn) applyCommand(before *State, c Command, events []OutboxEvent) ([]OutboxEvent, *topology.Rejected) {
	t.events = events
	c, r := t.takeStagedParts(c)
	if r != nil {
		return nil, r
	}
	dispatcher := newCommandDispatcher(t)
	if r := dispatcher.dispatch(c); r != nil {
		return nil, r
	}

	// Recompute the derived state, and check the invariants that involve more than one kind of object.
	t.updateAppGroups(before)
	if r := checkGroups(t, before, c); r != nil {
		return nil, r
	}
	if r := dispatcher.services.updateServices(before); r != nil {
		return nil, r
	}
	if r := checkPublishedPorts(t, before, c); r != nil {
		return nil, r
	}
	if r := dispatcher.network.assignAddressBlocks(before); r != nil {
		return nil, r
	}
	if r := dispatcher.ingress.updateAndCheckRoutes(before, c); r != nil {
		return nil, r
	}
	dispatcher.certificates.expireUnusedRecords(c)
	dispatcher.oneOffs.endInvalidOneOffs()

	// Work out which events to publish by comparing the old and the new state. No command handler can then forget one.
	if t.changed {
		facts := eventBuilder{before: before, state: t.state, tx: t}
		facts.recordEvents(c)
		facts.storeCausingEventRefs()
	}
	if r := (releaseEditor{before, t.state, t}).update(c); r != nil {
		return nil, r
	}
	if t.changed {
		events = t.events
	}

	dispatcher.transfers.endObsoleteTransfers()
	dispatcher.secrets.markLeftSecrets(before, c.PutIntents)
	dispatcher.secrets.retireUnusedValues()
	return events, dispatcher.secrets.checkLimits()
}

// commandDispatcher holds the command handlers of Apply, one for each area of the state, such as hosts or secrets. All of them write
// to the same draft state. Each one refers only to the other handlers that it calls.
type commandDispatcher struct {
	state *State
	tx    *txn

	settings   *settingsEditor
	signing    *signingEditor
	services   *serviceEditor
	network    *networkEditor
	leases     *leaseEditor
	homes      *homeEditor
	jobs       *jobEditor
	senses     *senseEditor
	targets    *backupTargetEditor
	ingress    *ingressEditor
	stages     *stageEditor
	reflexes   *reflexEditor
	actions    *actionBudgetEditor
	transfers  *transferEditor
	tokens     *tokenEditor
	hosts      *hostEditor
	apps       *appEditor
	rollouts   *rolloutEditor
	placements *placementEditor
	secrets    *secretEditor
	programs   *liveProgramEditor
	restorer   *restorer

	maintenance *maintenanceEditor
	oneOffs     *oneOffEditor

	certificates *certificateEditor
}

func newCommandDispatcher(t *txn) *commandDispatcher {
	ed := &commandDispatcher{state: t.state, tx: t}
	ed.settings = &settingsEditor{t.state, t}
	ed.signing = &signingEditor{t.state, t}
	ed.services = &serviceEditor{t.state, t}
	ed.network = &networkEditor{t.state, t}
	ed.leases = &leaseEditor{t.state, t}
	ed.homes = &homeEditor{t.state, t}
	ed.oneOffs = &oneOffEditor{t.state, t, ed.homes}
	ed.jobs = &jobEditor{t.state, t}
	ed.senses = &senseEditor{t.state, t}
	ed.targets = &backupTargetEditor{t.state, t}
	ed.certificates = &certificateEditor{t.state, t}
	ed.ingress = &ingressEditor{t.state, t}
	ed.stages = &stageEditor{t.state, t}
	ed.reflexes = &reflexEditor{t.state, t, ed.stages}
	ed.actions = &actionBudgetEditor{t.state, t, ed.stages}
	ed.transfers = &transferEditor{t.state, t, ed.homes}
	ed.tokens = &tokenEditor{t.state, t}
	ed.maintenance = &maintenanceEditor{t.state, t}
	ed.hosts = &hostEditor{t.state, t, ed.homes, ed.actions, ed.tokens}
	ed.apps = &appEditor{t.state, t, ed.homes, ed.senses, ed.targets, ed.ingress, ed.stages, ed.reflexes}
	ed.rollouts = &rolloutEditor{t.state, t, ed.homes}
	ed.placements = &placementEditor{t.state, t, ed.leases, ed.homes, ed.actions}
	ed.secrets = &secretEditor{t.state, t, ed.apps, ed.targets}
	ed.programs = &liveProgramEditor{t.state, t, ed.apps}
	ed.restorer = &restorer{
		t.state, t, ed.homes, ed.senses, ed.stages, ed.reflexes, ed.apps,
		ed.placements, ed.secrets, ed.programs, ed.targets, ed.ingress, ed.certificates,
	}
	return ed
}

func (d *commandDispatcher) dispatch(c Command) *topology.Rejected {
	switch {
	case c.Found != nil:
		return d.settings.initializeMesh(*c.Found)
	case c.PutIntents != nil && c.PutIntents.Live != nil:
		return d.programs.applyProgramOutput(*c.PutIntents)
	case c.PutIntents != nil:
		if r := d.secrets.storeAppliedSecrets(*c.PutIntents); r != nil {
			return r
		}
		return d.apps.putIntents(*c.PutIntents)
	case c.DeleteApp != nil:
		return d.apps.delete(*c.DeleteApp)
	case c.DeleteReflex != nil:
		return d.reflexes.delete(*c.DeleteReflex)
	case c.PeerHandled != nil:
		return d.reflexes.markPeerHandled(*c.PeerHandled)
	case c.DeleteSense != nil:
		return d.senses.delete(*c.DeleteSense)
	case c.SetRunning != nil:
		return d.apps.setRunning(*c.SetRunning)
	case c.RestartApp != nil:
		return d.apps.restart(*c.RestartApp)
	case c.RuleStop != nil:
		return d.apps.recordRuleStop(*c.RuleStop)
	case c.EnrolHost != nil:
		return d.hosts.enrol(*c.EnrolHost)
	case c.RemoveHost != nil:
		return d.hosts.remove(*c.RemoveHost)
	case c.SetDrain != nil:
		return d.hosts.setDrain(*c.SetDrain)
	case c.PutToken != nil:
		return d.tokens.put(*c.PutToken)
	case c.DropToken != nil:
		return d.tokens.drop(*c.DropToken)
	case c.UseToken != nil:
		return d.tokens.use(*c.UseToken)
	case c.Place != nil:
		return d.placements.place(*c.Place)
	case c.SetRollout != nil:
		return d.rollouts.recordProgress(*c.SetRollout)
	case c.RenewLeases != nil:
		return d.leases.renew(*c.RenewLeases)
	case c.EndLease != nil:
		return d.leases.end(*c.EndLease)
	case c.GrantAddress != nil:
		return d.leases.grantAddress(*c.GrantAddress)
	case c.RecordRuns != nil:
		return d.jobs.recordRuns(*c.RecordRuns)
	case c.Restore != nil:
		return d.restorer.restore(*c.Restore)
	case c.StageRestore != nil:
		return d.tx.stageRestorePart(*c.StageRestore)
	case c.SetSigning != nil:
		return d.signing.setPolicy(*c.SetSigning)
	case c.PutSignature != nil:
		return d.signing.putSignature(*c.PutSignature)
	case c.Rollback != nil:
		return d.rollouts.rollback(*c.Rollback)
	case c.Dismiss != nil:
		return d.rollouts.dismissNotices(*c.Dismiss)
	case c.Rebalance != nil:
		return d.settings.setRebalance(*c.Rebalance)
	case c.Told != nil:
		d.state.outbox.acknowledge(*c.Told)
		return nil
	case c.Sweep != nil:
		d.state.orphans.deleteConfirmedGone(*c.Sweep)
		return nil
	case c.Thaw != nil:
		return d.settings.thaw(*c.Thaw)
	case c.Lend != nil:
		return d.actions.grantBudgetTokens(*c.Lend)
	case c.SettleLoan != nil:
		d.state.budgetGrants.closeGrant(*c.SettleLoan, d.tx.index)
		return nil
	case c.Evict != nil:
		return d.actions.evictCopies(*c.Evict)
	case c.ReflexStage != nil:
		return d.settings.setStagePolicy(*c.ReflexStage)
	case c.SetStage != nil:
		return d.stages.advanceRollout(*c.SetStage)
	case c.NoteAct != nil:
		return d.actions.recordReflexAction(*c.NoteAct)
	case c.MoveCopy != nil:
		return d.transfers.moveCopy(*c.MoveCopy)
	case c.SetTransfer != nil:
		return d.transfers.advanceTransfer(*c.SetTransfer)
	case c.RecordData != nil:
		d.homes.storeCheckpointsAndHistory(*c.RecordData)
		return nil
	case c.SetHolders != nil:
		return d.homes.setHolders(*c.SetHolders)
	case c.Backup != nil:
		return d.homes.requestBackup(*c.Backup)
	case c.ServiceRange != nil:
		return d.services.setRange(*c.ServiceRange)
	case c.SetNetwork != nil:
		return d.network.set(*c.SetNetwork)
	case c.RotateGossip != nil:
		return d.settings.rotateGossipKey(*c.RotateGossip)
	case c.PutSecret != nil:
		return d.secrets.put(*c.PutSecret)
	case c.DeleteSecret != nil:
		return d.secrets.delete(*c.DeleteSecret)
	case c.ShareSecrets != nil:
		return d.secrets.markHostHasWrappingKey(*c.ShareSecrets)
	case c.Boundaries != nil:
		return d.settings.setTrustBoundaries(*c.Boundaries)
	case c.SelfCordon != nil:
		return d.settings.setSelfCordon(*c.SelfCordon)
	case c.ImageRoot != nil:
		return d.settings.setRunAsRootPolicy(*c.ImageRoot)
	case c.NameImage != nil:
		return d.settings.nameImage(*c.NameImage)
	case c.PutProgram != nil:
		return d.programs.installOrReplace(*c.PutProgram)
	case c.SetProgram != nil:
		return d.programs.applyOperation(*c.SetProgram)
	case c.DeleteTarget != nil:
		return d.targets.delete(*c.DeleteTarget)
	case c.PutCertificates != nil && c.PutCertificates.Rollout != nil:
		return cmp.Or(d.apps.checkUnchanged(c.PutCertificates.Rollout.Expect), d.secrets.rollOut(*c.PutCertificates.Rollout))
	case c.PutCertificates != nil:
		return d.certificates.put(*c.PutCertificates)
	case c.DeleteIngress != nil:
		return d.ingress.delete()
	case c.DeleteNotify != nil:
		return notifyEditor{d.state, d.tx}.delete(*c.DeleteNotify)
	case c.RecordAlerts != nil:
		return notifyEditor{d.state, d.tx}.recordAlerts(*c.RecordAlerts)
	case c.RecordChore != nil:
		return d.targets.recordTaskOutcome(*c.RecordChore)
	case c.RecordLabels != nil:
		return d.hosts.recordLabels(*c.RecordLabels)
	case c.DeleteHostBlock != nil:
		return hostBlockEditor{d.state, d.tx}.delete(c.DeleteHostBlock.Name)
	case c.GiveSettings != nil:
		return d.hosts.sendSettingsToHost(*c.GiveSettings)
	case c.RecordRepository != nil:
		return d.targets.recordRepository(*c.RecordRepository)
	case c.BeginMaintenance != nil:
		return d.maintenance.begin(*c.BeginMaintenance)
	case c.SetMaintenance != nil:
		return d.maintenance.set(*c.SetMaintenance)
	case c.BeginOneOff != nil:
		return d.oneOffs.begin(*c.BeginOneOff)
	case c.EndOneOff != nil:
		d.oneOffs.finishOneOff(*c.EndOneOff)
		return nil
	case c.SetLevel != nil:
		return d.settings.raiseMeshLevel(*c.SetLevel)
	default:
		return nil // a Heartbeat changes nothing, and releaseEditor handles a Release
	}
}
