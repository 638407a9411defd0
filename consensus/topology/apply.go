package topology

import (
	"cmp"
	"fmt"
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

// RejectKind classifies a rejection for the answer to the user.
type RejectKind string

// The kinds of rejection.
const (
	RejectInvalid  RejectKind = "invalid"  // the command can never be accepted
	RejectConflict RejectKind = "conflict" // the state changed since the writer read it
	RejectUnknown  RejectKind = "unknown"  // the command names an object that does not exist
	RejectLimit    RejectKind = "limit"    // the mesh would hold too much
)

// Rejected is the error of a committed command that was refused. Every voter refuses the
// command alike, and the state is unchanged.
type Rejected struct {
	Kind RejectKind `json:"kind"`
	Why  string     `json:"why"`
	// Missing is "app" or "host" if the command names one that does not exist.
	Missing string `json:"-"`
}

func (r *Rejected) Error() string { return r.Why }

func reject(kind RejectKind, format string, args ...any) *Rejected {
	return &Rejected{Kind: kind, Why: fmt.Sprintf(format, args...)}
}

// Result is the outcome of a committed command.
type Result struct {
	Err      *Rejected // not nil: refused, nothing changed
	Revision uint64    // the revision after the command; for a repeated request, after its first application
	Changed  bool      // whether the revision rose
	Repeated bool      // the request was already accepted earlier
	Loan     uint64    // id of the new grant, if the command granted tokens of the action budget
}

// Apply returns the state after a command that was committed at index, and the command's
// result. It depends only on its arguments and never panics. A rejected or repeated command
// returns s itself.
func (s *State) Apply(index uint64, c Command) (*State, Result) {
	refuse := func(r *Rejected) (*State, Result) { return s, Result{Err: r, Revision: s.revision} }
	kind, _, err := c.payload()
	if err != nil {
		return refuse(reject(RejectInvalid, "%v", err))
	}
	if index <= s.revision {
		return refuse(reject(RejectInvalid, "apply %s: index %d is not after revision %d", kind, index, s.revision))
	}
	if len(c.By) > maxBy {
		return refuse(reject(RejectInvalid, "apply %s: the requester's name has %d bytes, the limit is %d", kind, len(c.By), maxBy))
	}
	if len(c.RequestID) > maxRequestID {
		return refuse(reject(RejectInvalid, "apply %s: request id has %d bytes, the limit is %d", kind, len(c.RequestID), maxRequestID))
	}

	// A repeated request gets its first result and changes nothing.
	if c.RequestID != "" {
		if first, ok := s.requests.Get([]byte(c.RequestID)); ok {
			if first.Kind != kind {
				return refuse(reject(RejectConflict, "apply %s: request id %q was used for %s; use a new one", kind, c.RequestID, first.Kind))
			}
			repeated := Result{Revision: first.Revision, Repeated: true}
			if c.Lend != nil {
				repeated.Loan = first.Index
			}
			return s, repeated
		}
	}

	t := newTxn(s, index, c)
	editors := newEditors(t)
	if r := editors.dispatch(c); r != nil {
		return refuse(r)
	}

	// Recompute the derived state, and check the invariants that involve more than one kind of object.
	t.updateAppGroups(s)
	if r := checkGroups(t, s, c); r != nil {
		return refuse(r)
	}
	if r := editors.services.updateServices(s); r != nil {
		return refuse(r)
	}
	if r := checkPublishedPorts(t, s, c); r != nil {
		return refuse(r)
	}
	if r := editors.network.assignAddressBlocks(s); r != nil {
		return refuse(r)
	}
	if r := editors.ingress.updateAndCheckRoutes(s, c); r != nil {
		return refuse(r)
	}
	editors.certificates.expireUnusedRecords(c)
	editors.oneOffs.endInvalidOneOffs()

	// Work out which events to publish by comparing the old and the new state. No command handler can then forget one.
	if t.changed {
		facts := factBuilder{before: s, state: t.state, tx: t}
		facts.recordFacts(c)
		facts.linkCauses()
		t.state.outbox.add(t.facts, index)
	}

	editors.transfers.endObsoleteTransfers()
	editors.secrets.retireUnusedValues()
	if r := editors.secrets.checkLimits(); r != nil {
		return refuse(r)
	}

	next := t.commit(s, kind, c.RequestID)
	res := Result{Revision: next.revision, Changed: t.changed}
	if c.Lend != nil {
		res.Loan = index
	}
	return next, res
}

// editors holds the command handlers of Apply, one for each area of the state, such as hosts or secrets. All of them write
// to the same draft state. Each one refers only to the other handlers that it calls.
type editors struct {
	state *State
	tx    *txn

	settings   *settingsEditor
	signing    *signingEditor
	services   *serviceEditor
	network    *networkEditor
	leases     *leaseEditor
	homes      *dataLocationEditor
	jobs       *jobEditor
	senses     *senseEditor
	targets    *backupTargetEditor
	ingress    *ingressEditor
	stages     *reflexStageEditor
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

func newEditors(t *txn) *editors {
	ed := &editors{state: t.state, tx: t}
	ed.settings = &settingsEditor{t.state, t}
	ed.signing = &signingEditor{t.state, t}
	ed.services = &serviceEditor{t.state, t}
	ed.network = &networkEditor{t.state, t}
	ed.leases = &leaseEditor{t.state, t}
	ed.homes = &dataLocationEditor{t.state, t}
	ed.oneOffs = &oneOffEditor{t.state, t, ed.homes}
	ed.jobs = &jobEditor{t.state, t}
	ed.senses = &senseEditor{t.state, t}
	ed.targets = &backupTargetEditor{t.state, t}
	ed.certificates = &certificateEditor{t.state, t}
	ed.ingress = &ingressEditor{t.state, t}
	ed.stages = &reflexStageEditor{t.state, t}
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
	ed.restorer = &restorer{t.state, t, ed.homes, ed.senses, ed.stages, ed.reflexes, ed.apps, ed.placements, ed.secrets, ed.programs, ed.targets, ed.ingress, ed.certificates}
	return ed
}

func (ed *editors) dispatch(c Command) *Rejected {
	switch {
	case c.Found != nil:
		return ed.settings.initializeMesh(*c.Found)
	case c.PutIntents != nil && c.PutIntents.Live != nil:
		return ed.programs.applyDecision(*c.PutIntents)
	case c.PutIntents != nil:
		if r := ed.secrets.storeAppliedSecrets(*c.PutIntents); r != nil {
			return r
		}
		return ed.apps.putIntents(*c.PutIntents)
	case c.DeleteApp != nil:
		return ed.apps.delete(*c.DeleteApp)
	case c.DeleteReflex != nil:
		return ed.reflexes.delete(*c.DeleteReflex)
	case c.DeleteSense != nil:
		return ed.senses.delete(*c.DeleteSense)
	case c.SetRunning != nil:
		return ed.apps.setRunning(*c.SetRunning)
	case c.RestartApp != nil:
		return ed.apps.restart(*c.RestartApp)
	case c.EnrolHost != nil:
		return ed.hosts.enrol(*c.EnrolHost)
	case c.RemoveHost != nil:
		return ed.hosts.remove(*c.RemoveHost)
	case c.SetDrain != nil:
		return ed.hosts.setDrain(*c.SetDrain)
	case c.PutToken != nil:
		return ed.tokens.put(*c.PutToken)
	case c.DropToken != nil:
		return ed.tokens.drop(*c.DropToken)
	case c.UseToken != nil:
		return ed.tokens.use(*c.UseToken)
	case c.Place != nil:
		return ed.placements.place(*c.Place)
	case c.SetRollout != nil:
		return ed.rollouts.recordProgress(*c.SetRollout)
	case c.RenewLeases != nil:
		return ed.leases.renew(*c.RenewLeases)
	case c.EndLease != nil:
		return ed.leases.end(*c.EndLease)
	case c.GrantAddress != nil:
		return ed.leases.grantAddress(*c.GrantAddress)
	case c.RecordRuns != nil:
		return ed.jobs.recordRuns(*c.RecordRuns)
	case c.Restore != nil:
		return ed.restorer.restore(*c.Restore)
	case c.SetSigning != nil:
		return ed.signing.setPolicy(*c.SetSigning)
	case c.PutSignature != nil:
		return ed.signing.putSignature(*c.PutSignature)
	case c.Rollback != nil:
		return ed.rollouts.rollback(*c.Rollback)
	case c.Dismiss != nil:
		return ed.rollouts.dismissNotices(*c.Dismiss)
	case c.Rebalance != nil:
		return ed.settings.setRebalance(*c.Rebalance)
	case c.Told != nil:
		ed.state.outbox.acknowledge(*c.Told)
		return nil
	case c.Sweep != nil:
		ed.state.orphans.deleteConfirmedGone(*c.Sweep)
		return nil
	case c.Thaw != nil:
		return ed.settings.thaw(*c.Thaw)
	case c.Lend != nil:
		return ed.actions.grantBudgetTokens(*c.Lend)
	case c.SettleLoan != nil:
		ed.state.loans.settleLoan(*c.SettleLoan, ed.tx.index)
		return nil
	case c.Evict != nil:
		return ed.actions.evictCopies(*c.Evict)
	case c.ReflexStage != nil:
		return ed.settings.setReflexStage(*c.ReflexStage)
	case c.SetStage != nil:
		return ed.stages.advanceStage(*c.SetStage)
	case c.NoteAct != nil:
		return ed.actions.chargeStagedReflexAction(*c.NoteAct)
	case c.MoveCopy != nil:
		return ed.transfers.moveCopy(*c.MoveCopy)
	case c.SetTransfer != nil:
		return ed.transfers.advanceTransfer(*c.SetTransfer)
	case c.RecordData != nil:
		ed.homes.recordCheckpointsAndLineages(*c.RecordData)
		return nil
	case c.SetHolders != nil:
		return ed.homes.setMirrorHosts(*c.SetHolders)
	case c.Backup != nil:
		return ed.homes.requestBackup(*c.Backup)
	case c.ServiceRange != nil:
		return ed.services.setRange(*c.ServiceRange)
	case c.SetNetwork != nil:
		return ed.network.set(*c.SetNetwork)
	case c.RotateGossip != nil:
		return ed.settings.rotateGossip(*c.RotateGossip)
	case c.PutSecret != nil:
		return ed.secrets.put(*c.PutSecret)
	case c.DeleteSecret != nil:
		return ed.secrets.delete(*c.DeleteSecret)
	case c.ShareSecrets != nil:
		return ed.secrets.markHostHasWrappingKey(*c.ShareSecrets)
	case c.Boundaries != nil:
		return ed.settings.setBoundaries(*c.Boundaries)
	case c.SelfCordon != nil:
		return ed.settings.setSelfCordon(*c.SelfCordon)
	case c.ImageRoot != nil:
		return ed.settings.setImageRoot(*c.ImageRoot)
	case c.NameImage != nil:
		return ed.settings.nameImage(*c.NameImage)
	case c.PutProgram != nil:
		return ed.programs.put(*c.PutProgram)
	case c.SetProgram != nil:
		return ed.programs.set(*c.SetProgram)
	case c.DeleteTarget != nil:
		return ed.targets.delete(*c.DeleteTarget)
	case c.PutCertificates != nil && c.PutCertificates.Rollout != nil:
		return cmp.Or(ed.apps.checkUnchanged(c.PutCertificates.Rollout.Expect), ed.secrets.rollOut(*c.PutCertificates.Rollout))
	case c.PutCertificates != nil:
		return ed.certificates.put(*c.PutCertificates)
	case c.DeleteIngress != nil:
		return ed.ingress.delete()
	case c.DeleteNotify != nil:
		return notifyEditor{ed.state, ed.tx}.delete(*c.DeleteNotify)
	case c.RecordAlerts != nil:
		return notifyEditor{ed.state, ed.tx}.recordAlerts(*c.RecordAlerts)
	case c.RecordChore != nil:
		return ed.targets.recordTaskOutcome(*c.RecordChore)
	case c.RecordLabels != nil:
		return ed.hosts.recordLabels(*c.RecordLabels)
	case c.DeleteHostBlock != nil:
		return hostBlockEditor{ed.state, ed.tx}.delete(c.DeleteHostBlock.Name)
	case c.GiveSettings != nil:
		return ed.hosts.giveSettingsToHost(*c.GiveSettings)
	case c.RecordRepository != nil:
		return ed.targets.recordRepository(*c.RecordRepository)
	case c.BeginMaintenance != nil:
		return ed.maintenance.begin(*c.BeginMaintenance)
	case c.SetMaintenance != nil:
		return ed.maintenance.set(*c.SetMaintenance)
	case c.BeginOneOff != nil:
		return ed.oneOffs.begin(*c.BeginOneOff)
	case c.EndOneOff != nil:
		ed.oneOffs.finishOneOff(*c.EndOneOff)
		return nil
	case c.SetLevel != nil:
		return ed.settings.setLevel(*c.SetLevel)
	default:
		return nil // only the Heartbeat command is left, and it changes nothing
	}
}
