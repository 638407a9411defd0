package state

import (
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// Command is one change of the topology: exactly one pointer is set. The leader proposes it
// and every voter applies it.
type Command struct {
	Found        *InitializeMesh         `json:"found,omitempty"`
	PutIntents   *PutIntents             `json:"put_intents,omitempty"`
	DeleteApp    *DeleteApp              `json:"delete_app,omitempty"`
	DeleteReflex *DeleteReflex           `json:"delete_reflex,omitempty"`
	DeleteSense  *DeleteSense            `json:"delete_sense,omitempty"`
	SetRunning   *SetRunning             `json:"set_running,omitempty"`
	RestartApp   *RestartApp             `json:"restart_app,omitempty"`
	EnrolHost    *EnrolHost              `json:"enrol_host,omitempty"`
	RemoveHost   *RemoveHost             `json:"remove_host,omitempty"`
	SetDrain     *SetDrain               `json:"set_drain,omitempty"`
	PutToken     *PutToken               `json:"put_token,omitempty"`
	DropToken    *DropToken              `json:"drop_token,omitempty"`
	UseToken     *UseToken               `json:"use_token,omitempty"`
	Place        *UpdatePlacements       `json:"place,omitempty"`
	SetRollout   *SetRollout             `json:"set_rollout,omitempty"`
	Rollback     *Rollback               `json:"rollback,omitempty"`
	RenewLeases  *RenewLeases            `json:"renew_leases,omitempty"`
	EndLease     *EndLease               `json:"end_lease,omitempty"`
	GrantAddress *LeaseGrant             `json:"grant_address,omitempty"`
	RecordRuns   *RecordRuns             `json:"record_runs,omitempty"`
	Restore      *Restore                `json:"restore,omitempty"`
	Rebalance    *SetRebalance           `json:"set_rebalance,omitempty"`
	SetSigning   *SetSigning             `json:"set_signing,omitempty"`
	PutSignature *PutSignature           `json:"put_signature,omitempty"`
	Told         *AckPublishedEvents     `json:"told,omitempty"`
	Sweep        *ForgetStoppedOrphans   `json:"sweep,omitempty"`
	Thaw         *Thaw                   `json:"thaw,omitempty"`
	Lend         *GrantActionBudget      `json:"lend,omitempty"`
	SettleLoan   *CloseActionBudgetGrant `json:"settle_loan,omitempty"`
	Evict        *Evict                  `json:"evict,omitempty"`
	ReflexStage  *SetRuleRolloutPolicy   `json:"set_reflex_stage,omitempty"`
	SetStage     *AdvanceRuleRollout     `json:"set_stage,omitempty"`
	NoteAct      *RecordReflexAction     `json:"note_act,omitempty"`
	SetLevel     *RaiseFeatureLevel      `json:"set_level,omitempty"`
	MoveCopy     *MoveCopy               `json:"move_copy,omitempty"`
	SetTransfer  *AdvanceTransfer        `json:"set_transfer,omitempty"`
	RecordData   *StoreDataCheckpoints   `json:"record_data,omitempty"`
	SetHolders   *SetMirrorHosts         `json:"set_holders,omitempty"`
	Backup       *RequestBackup          `json:"request_backup,omitempty"`
	ServiceRange *SetServiceRange        `json:"set_service_range,omitempty"`
	RotateGossip *RotateGossipKey        `json:"rotate_gossip,omitempty"`
	PutSecret    *PutSecret              `json:"put_secret,omitempty"`
	DeleteSecret *DeleteSecret           `json:"delete_secret,omitempty"`
	ShareSecrets *ShareSecrets           `json:"share_secrets,omitempty"`
	ImageRoot    *SetRunAsRootPolicy     `json:"set_image_root,omitempty"`
	NameImage    *NamedImage             `json:"name_image,omitempty"`
	PutProgram   *PutProgram             `json:"put_program,omitempty"`
	SetProgram   *SetProgram             `json:"set_program,omitempty"`
	DeleteTarget *DeleteTarget           `json:"delete_backup_target,omitempty"`
	RecordChore  *RecordChore            `json:"record_chore,omitempty"`
	Heartbeat    *Heartbeat              `json:"heartbeat,omitempty"` // proves that the log commits; changes nothing

	BeginMaintenance *BeginMaintenance      `json:"begin_maintenance,omitempty"`
	SetMaintenance   *SetMaintenance        `json:"set_maintenance,omitempty"`
	SetNetwork       *SetNetwork            `json:"set_network,omitempty"`
	BeginOneOff      *OneOff                `json:"begin_one_off,omitempty"`
	EndOneOff        *EndOneOff             `json:"end_one_off,omitempty"`
	DeleteIngress    *DeleteIngress         `json:"delete_ingress,omitempty"`
	PutCertificates  *PutCertificates       `json:"put_certificates,omitempty"`
	DeleteNotify     *DeleteNotify          `json:"delete_notify,omitempty"`
	RecordAlerts     *RecordAlerts          `json:"record_alerts,omitempty"`
	RecordRepository *SetBackupRepositoryID `json:"record_repository,omitempty"`
	RecordLabels     *RecordLabels          `json:"record_labels,omitempty"`
	DeleteHostBlock  *DeleteHostBlock       `json:"delete_host_block,omitempty"`
	GiveSettings     *SendSettingsToHost    `json:"give_settings,omitempty"`
	Boundaries       *topology.Boundaries   `json:"set_boundaries,omitempty"`
	SelfCordon       *SelfCordonSetting     `json:"set_self_cordon,omitempty"`
	Dismiss          *DismissAppWarnings    `json:"dismiss,omitempty"`
	RuleStop         *RecordRuleStop        `json:"record_rule_stop,omitempty"`
	PeerHandled      *MarkPeerHandled       `json:"mark_peer_handled,omitempty"`
	Batch            *Batch                 `json:"batch,omitempty"`
	Release          *BeginRelease          `json:"begin_release,omitempty"`
	StageRestore     *Restore               `json:"stage_restore,omitempty"` // stores a part of a large restore; see State.RestoreCommands

	// RequestID is the idempotency key of a client's write. A command that repeats the key of
	// an accepted one changes nothing and returns the first result. The last MaxRequests keys
	// are remembered.
	RequestID string `json:"request_id,omitempty"`

	// By names the requester; it is empty for the mesh itself. At is the time of the proposal,
	// in Unix milliseconds by the proposer's clock. Neither decides the result of a command.
	By string `json:"by,omitempty"`
	At int64  `json:"at,omitempty"`
}

// InitializeMesh is the command that founds a mesh: it sets the id, the name, the CA and the gossip key. It is applied once.
type InitializeMesh struct {
	MeshID    string `json:"mesh_id"`
	Name      string `json:"name"`
	CACert    []byte `json:"ca_cert"` // PEM
	CAKey     []byte `json:"ca_key"`  // PEM; never leaves the voters
	GossipKey []byte `json:"gossip_key"`
}

// PutIntents is the command behind "ganglion apply": it creates or updates apps and other declarations. The Expect map
// provides optimistic locking. For each app name or ReflexKey it holds the Modified index that the client read, or 0 for
// "must not exist". Any mismatch rejects the whole command. With Prune, declarations applied earlier under the same Set name
// are deleted if this command omits them.
//
// The proposer normalizes and validates the intents, because releases may disagree on validity
// and voters must not diverge. Apply checks only the invariants of the state.
type PutIntents struct {
	Intents intent.Intents    `json:"intents"`
	Expect  map[string]uint64 `json:"expect,omitempty"`
	Set     string            `json:"set,omitempty"`
	Prune   bool              `json:"prune,omitempty"`
	At      int64             `json:"at,omitempty"` // Unix seconds by the proposer's clock, for the history alone
	// Keep lists the apps that Prune must not delete. AwaitData lists the apps that stay stopped until a client has
	// copied files into their volumes; see App.AwaitsData.
	Keep      []string `json:"keep,omitempty"`
	AwaitData []string `json:"await_data,omitempty"`
	// Shared says that Set does not become the owner of the host blocks, the backup targets and the ingress.
	Shared bool `json:"shared,omitempty"`
	// Far names the reflex rules in this command whose actions affect more than their own host, in the format of RuleKey.
	// When such a rule is new or changed, it is rolled out to the hosts in stages.
	Far     []string `json:"far,omitempty"`
	Differs Differs  `json:"differs,omitempty"`
	// Versions maps each app to the name of its version. Proposal fills it in.
	Versions map[string]string `json:"versions,omitempty"`
	// Old logs have these flags, which marked new syntax. Nothing reads or writes them, but a voter halts at an unknown field.
	Refers     bool `json:"refers,omitempty"`
	Literal    bool `json:"literal,omitempty"`
	Cron       bool `json:"cron,omitempty"`
	Labels     bool `json:"labels,omitempty"`
	Bodies     bool `json:"bodies,omitempty"`
	Wide       bool `json:"wide,omitempty"`
	Units      bool `json:"units,omitempty"`
	Conditions bool `json:"conditions,omitempty"`
	Cordons    bool `json:"cordons,omitempty"`
	FileTests  bool `json:"file_tests,omitempty"`
	RuleForms  bool `json:"rule_forms,omitempty"`
	RunsOnce   bool `json:"runs_once,omitempty"`

	// Secrets holds the secret values that are applied together with the apps, each as in PutSecret.Value.
	Secrets map[string]SecretValue `json:"secrets,omitempty"`

	// Exposes is set below WriterLevel if workers could get the secrets or volumes of one more app. The leader then
	// raises the level first, so the log never has it.
	Exposes bool `json:"exposes,omitempty"`

	Live *LiveStep `json:"live,omitempty"` // set if a live program made this change, not a user

	// Release is set if the command is to become a release, provided that it changes something.
	Release *BeginRelease `json:"release,omitempty"`
}

// DeleteApp removes an app; its copies stop by its stop rule.
type DeleteApp struct {
	Name string `json:"name"`
	// DecidedAt keeps the cleanup of finished jobs from racing with users. It is the state revision at which the leader
	// found the job expired. If the job was modified or restarted after that revision, the deletion is rejected. Deletions
	// by users leave it 0.
	DecidedAt uint64 `json:"decided_at,omitempty"`
}

// SetRunning stops or starts an app (N nil) or one copy of it.
type SetRunning struct {
	App     string `json:"app"`
	N       *int   `json:"n,omitempty"`
	Stopped bool   `json:"stopped"`
}

// RestartApp restarts all copies of an app (N nil) by its update policy, or one copy
// immediately.
type RestartApp struct {
	App string `json:"app"`
	N   *int   `json:"n,omitempty"`
}

// EnrolHost adds a host to the mesh. Repeating it with the same name and ID changes nothing.
type EnrolHost struct {
	Name string `json:"name"`
	ID   string `json:"id"` // made by the host at enrolment; distinguishes hosts of the same name
	// Token is the id of the join token. A new host spends one of its uses.
	Token string `json:"token,omitempty"`
	// Worker enrols the host as a worker. It must match the kind of the join token.
	Worker bool `json:"worker,omitempty"`
	// Exposes is like PutIntents.Exposes, for the first worker of a mesh.
	Exposes bool `json:"exposes,omitempty"`
}

// RemoveHost removes a host from the mesh and revokes its identity. Its copies lose their placements.
type RemoveHost struct {
	Name     string   `json:"name"`
	ID       string   `json:"id"`
	Drained  bool     `json:"drained,omitempty"`  // reject unless the host is still drained
	Left     bool     `json:"left,omitempty"`     // the host left by itself and is responsible for its own files
	Unproved []string `json:"unproved,omitempty"` // cleanup that could not be verified on the host; stored in the Revocation
}

// SetDrain sets a host's drain state. Users set DrainDraining and DrainNone; the planner sets DrainDrained once the
// host is empty.
//
// Two flags can accompany DrainDraining, and DrainNone clears both. Removing says that the host is about to leave the mesh.
// MayStop allows stopping copies that fit on no other host. A drain started by one of the host's reflex rules is
// rate-limited: it consumes a token of the grant whose id is in the Loan field. Repeating a drain consumes nothing.
type SetDrain struct {
	Host     string         `json:"host"`
	Drain    topology.Drain `json:"drain"`
	Removing bool           `json:"removing,omitempty"`
	MayStop  bool           `json:"may_stop,omitempty"`
	Loan     uint64         `json:"loan,omitempty"`
	// For identifies the reflex rule that triggered an automatic drain. It is empty for other drains.
	For RuleRef `json:"for,omitzero"`
	// Chain lists the rules whose actions led to the drain, and Cause is the event of the last
	// action. Both are used only in events.
	Chain string `json:"chain,omitempty"`
	Cause string `json:"cause,omitempty"`
}

// PutToken stores a join token or an operator's token. Only the hash of its secret is stored.
type PutToken struct {
	ID   string `json:"id"`
	Role string `json:"role"`
	Hash []byte `json:"hash"`

	Terms *TokenTerms `json:"terms,omitempty"`
	// Ended lists the ids of old tokens that this command deletes along the way; see EndedTokens. The list is not saved with
	// the new token.
	Ended []string `json:"ended,omitempty"`
}

// DropToken revokes a token.
type DropToken struct {
	ID string `json:"id"`
}

// UpdatePlacements is the command that assigns copies to hosts and removes them. Removals are applied first. Each entry in the Put list
// starts or restarts its copy, even if the placement is unchanged. Only promoting a surge copy to a regular one avoids the
// restart. If the Expect field is not 0, it must equal the state's current revision, so that stale scheduling decisions are
// rejected.
type UpdatePlacements struct {
	Expect uint64             `json:"expect,omitempty"`
	Put    []Placement        `json:"put,omitempty"`
	Remove []topology.CopyKey `json:"remove,omitempty"`
	Grant  []LeaseGrant       `json:"grant,omitempty"` // new leases for the singleton copies in Put
	// Unfit names hosts to avoid from now on, because a replacement copy failed there. The Returned field holds the log
	// indexes of past rebalancing moves that have aged out of the rate limit.
	Unfit    []UnfitHost `json:"unfit,omitempty"`
	Returned []uint64    `json:"returned,omitempty"`
	// Repaid holds the ids of grants that have aged out of the action budget, the rate limit on automatic actions. It is set
	// when the command moves failing copies off a host, which counts against that limit.
	Repaid []uint64 `json:"repaid,omitempty"`
	// Rehomed lists the copies in Put that start on a host other than the one that had their data.
	Rehomed []DataRelocation `json:"rehomed,omitempty"`
	// Remember lists the copies in Remove whose hosts are recorded in App.LastHosts.
	Remember []topology.CopyKey `json:"remember,omitempty"`
	// Moves gives the reasons for the changes of host in Put. It is used only in events.
	Moves []topology.Move `json:"moves,omitempty"`
}

// SetRollout records the progress of an app's rollout. It is rejected if the app's version or
// rollout has changed.
type SetRollout struct {
	App     string           `json:"app"`
	Rollout topology.Rollout `json:"rollout"`
	// Flip performs the cutover of a blue-green update. The new version's copies become the regular ones, the old copies
	// become surplus, and the new version is marked stable.
	Flip bool `json:"flip,omitempty"`
	// Revert aborts the rollout and returns the app to its stable version. Rollout.Reason says why.
	Revert bool `json:"revert,omitempty"`
	// UndoRevert ends a guarded rollback. The app returns to the version that has failed, and is held.
	UndoRevert bool `json:"undo_revert,omitempty"`
	// Wait records that the rollout begins to wait for free capacity.
	Wait bool `json:"wait,omitempty"`
}

// Rollback is the command by which a user returns an app to an earlier version. If the To field is empty, the target is the
// previous version that rolled out successfully. Unversioned settings keep their latest values: the count and the rules for
// placing, updating and stopping.
type Rollback struct {
	App string `json:"app"`
	To  string `json:"to,omitempty"`
	// As names the new version to create if the old one cannot be reused as it is. That happens when its secret values have
	// since been retired or deleted. The proposer fills it in.
	As string `json:"as,omitempty"`
	At int64  `json:"at,omitempty"` // Unix seconds by the proposer's clock, for the history alone
}

// Heartbeat is the no-op by which a leader proves that its log commits.
type Heartbeat struct{}
