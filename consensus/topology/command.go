package topology

import (
	"github.com/ganglion-mesh/ganglion/intent"
)

// Command is one change of the topology: exactly one pointer is set. The leader proposes it
// and every voter applies it.
type Command struct {
	Found        *Found           `json:"found,omitempty"`
	PutIntents   *PutIntents      `json:"put_intents,omitempty"`
	DeleteApp    *DeleteApp       `json:"delete_app,omitempty"`
	DeleteReflex *DeleteReflex    `json:"delete_reflex,omitempty"`
	DeleteSense  *DeleteSense     `json:"delete_sense,omitempty"`
	SetRunning   *SetRunning      `json:"set_running,omitempty"`
	RestartApp   *RestartApp      `json:"restart_app,omitempty"`
	EnrolHost    *EnrolHost       `json:"enrol_host,omitempty"`
	RemoveHost   *RemoveHost      `json:"remove_host,omitempty"`
	SetDrain     *SetDrain        `json:"set_drain,omitempty"`
	PutToken     *PutToken        `json:"put_token,omitempty"`
	DropToken    *DropToken       `json:"drop_token,omitempty"`
	UseToken     *UseToken        `json:"use_token,omitempty"`
	Place        *Place           `json:"place,omitempty"`
	SetRollout   *SetRollout      `json:"set_rollout,omitempty"`
	Rollback     *Rollback        `json:"rollback,omitempty"`
	RenewLeases  *RenewLeases     `json:"renew_leases,omitempty"`
	EndLease     *EndLease        `json:"end_lease,omitempty"`
	GrantAddress *Grant           `json:"grant_address,omitempty"`
	RecordRuns   *RecordRuns      `json:"record_runs,omitempty"`
	Restore      *Restore         `json:"restore,omitempty"`
	Rebalance    *SetRebalance    `json:"set_rebalance,omitempty"`
	SetSigning   *SetSigning      `json:"set_signing,omitempty"`
	PutSignature *PutSignature    `json:"put_signature,omitempty"`
	Told         *Told            `json:"told,omitempty"`
	Sweep        *Sweep           `json:"sweep,omitempty"`
	Thaw         *Thaw            `json:"thaw,omitempty"`
	Lend         *Lend            `json:"lend,omitempty"`
	SettleLoan   *SettleLoan      `json:"settle_loan,omitempty"`
	Evict        *Evict           `json:"evict,omitempty"`
	ReflexStage  *SetReflexStage  `json:"set_reflex_stage,omitempty"`
	SetStage     *SetStage        `json:"set_stage,omitempty"`
	NoteAct      *NoteAct         `json:"note_act,omitempty"`
	SetLevel     *SetLevel        `json:"set_level,omitempty"`
	MoveCopy     *MoveCopy        `json:"move_copy,omitempty"`
	SetTransfer  *SetTransfer     `json:"set_transfer,omitempty"`
	RecordData   *RecordData      `json:"record_data,omitempty"`
	SetHolders   *SetHolders      `json:"set_holders,omitempty"`
	Backup       *RequestBackup   `json:"request_backup,omitempty"`
	ServiceRange *SetServiceRange `json:"set_service_range,omitempty"`
	RotateGossip *RotateGossip    `json:"rotate_gossip,omitempty"`
	PutSecret    *PutSecret       `json:"put_secret,omitempty"`
	DeleteSecret *DeleteSecret    `json:"delete_secret,omitempty"`
	ShareSecrets *ShareSecrets    `json:"share_secrets,omitempty"`
	ImageRoot    *SetImageRoot    `json:"set_image_root,omitempty"`
	NameImage    *NamedImage      `json:"name_image,omitempty"`
	PutProgram   *PutProgram      `json:"put_program,omitempty"`
	SetProgram   *SetProgram      `json:"set_program,omitempty"`
	DeleteTarget *DeleteTarget    `json:"delete_backup_target,omitempty"`
	RecordChore  *RecordChore     `json:"record_chore,omitempty"`
	Heartbeat    *Heartbeat       `json:"heartbeat,omitempty"` // proves that the log commits; changes nothing

	BeginMaintenance *BeginMaintenance `json:"begin_maintenance,omitempty"`
	SetMaintenance   *SetMaintenance   `json:"set_maintenance,omitempty"`
	SetNetwork       *SetNetwork       `json:"set_network,omitempty"`
	BeginOneOff      *OneOff           `json:"begin_one_off,omitempty"`
	EndOneOff        *EndOneOff        `json:"end_one_off,omitempty"`
	DeleteIngress    *DeleteIngress    `json:"delete_ingress,omitempty"`
	PutCertificates  *PutCertificates  `json:"put_certificates,omitempty"`
	DeleteNotify     *DeleteNotify     `json:"delete_notify,omitempty"`
	RecordAlerts     *RecordAlerts     `json:"record_alerts,omitempty"`
	RecordRepository *RecordRepository `json:"record_repository,omitempty"`
	RecordLabels     *RecordLabels     `json:"record_labels,omitempty"`
	DeleteHostBlock  *DeleteHostBlock  `json:"delete_host_block,omitempty"`
	GiveSettings     *GiveSettings     `json:"give_settings,omitempty"`
	Boundaries       *Boundaries       `json:"set_boundaries,omitempty"`
	SelfCordon       *SetSelfCordon    `json:"set_self_cordon,omitempty"`
	Dismiss          *Dismiss          `json:"dismiss,omitempty"`

	// RequestID is the idempotency key of a client's write. A command that repeats the key of
	// an accepted one changes nothing and returns the first result. The last MaxRequests keys
	// are remembered.
	RequestID string `json:"request_id,omitempty"`

	// By names the requester; it is empty for the mesh itself. At is the time of the proposal,
	// in Unix milliseconds by the proposer's clock. Neither decides the result of a command.
	By string `json:"by,omitempty"`
	At int64  `json:"at,omitempty"`
}

// Found is the command that founds a mesh: it sets the id, the name, the CA and the gossip key. It is applied once.
type Found struct {
	MeshID    string `json:"mesh_id"`
	Name      string `json:"name"`
	CACert    []byte `json:"ca_cert"` // PEM
	CAKey     []byte `json:"ca_key"`  // PEM; never leaves the voters
	GossipKey []byte `json:"gossip_key"`
}

// PutIntents declares apps and reflexes. Expect holds the Modified index that the writer saw
// (0: absent), by app name or ReflexKey. A mismatch rejects the whole command. Prune removes
// the apps and reflexes of the same Set that Intents does not name.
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
	// Far lists, by RuleKey, the reflexes in Intents that have mesh-wide actions. They are
	// staged when they are new or changed.
	Far     []string `json:"far,omitempty"`
	Differs Differs  `json:"differs,omitempty"`
	// Versions maps each app to the name of its version. Proposal fills it in.
	Versions map[string]string `json:"versions,omitempty"`
	// Refers is set by Proposal if an app has a reference to another app. A reference is plain text that the level
	// check cannot see, so this flag makes the command require ServiceLevel.
	Refers bool `json:"refers,omitempty"`
	// Each flag below marks a syntax that earlier releases cannot parse. A command with the flag requires the log level that
	// introduced the syntax.
	Literal bool `json:"literal,omitempty"` // the escape sequence intent.LiteralOpen is used
	Cron    bool `json:"cron,omitempty"`    // a schedule uses extended cron syntax; see cron.Extended
	Labels  bool `json:"labels,omitempty"`  // an expression looks up a label by index; see expr.IndexesLabels
	Bodies  bool `json:"bodies,omitempty"`  // an action of a reflex has a request body; see intent.Reflex.HasBody
	Wide    bool `json:"wide,omitempty"`    // an app has variables, secrets or a stop signal that older releases refuse
	Units   bool `json:"units,omitempty"`   // a reflex names a systemd unit; see intent.Reflex.NamesUnit
	// Conditions is set if the condition of a reflex contains a size, or refers to failed requests.
	Conditions bool `json:"conditions,omitempty"`
	Cordons    bool `json:"cordons,omitempty"` // a reflex uses the cordon action; see intent.Reflex.Cordons

	// Secrets holds the secret values that are applied together with the apps, each as in PutSecret.Value.
	Secrets map[string]SecretValue `json:"secrets,omitempty"`

	Live *LiveStep `json:"live,omitempty"` // set if a live program makes this change to its set of apps; nil if a user does
}

// DeleteApp removes an app; its copies stop by its stop rule.
type DeleteApp struct {
	Name string `json:"name"`
	// DecidedAt is the revision at which the leader decided to delete an expired job. The command is rejected if the app was
	// changed or restarted since. It is 0 if a user deletes the app.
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
// Removing and MayStop are set with DrainDraining and cleared with DrainNone. MayStop allows stopping the copies that
// no other host takes. If Loan is not 0, the host's own reflex requests the drain and spends one budget token, unless
// the host is already draining or drained.
type SetDrain struct {
	Host     string `json:"host"`
	Drain    Drain  `json:"drain"`
	Removing bool   `json:"removing,omitempty"`
	MayStop  bool   `json:"may_stop,omitempty"`
	Loan     uint64 `json:"loan,omitempty"`
	// For is the requesting reflex, if Loan is set.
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
	// Ended lists tokens to remove; see EndedTokens. It is not stored.
	Ended []string `json:"ended,omitempty"`
}

// DropToken revokes a token.
type DropToken struct {
	ID string `json:"id"`
}

// Place changes placements: Remove first, then Put. Every Put begins a new generation, so a
// Put that changes nothing else is a restart. The exception is a Put that only turns a surge
// copy into a regular one. A non-zero Expect is the revision of the decision; the command is
// rejected if the revision has changed.
type Place struct {
	Expect uint64      `json:"expect,omitempty"`
	Put    []Placement `json:"put,omitempty"`
	Remove []CopyKey   `json:"remove,omitempty"`
	Grant  []Grant     `json:"grant,omitempty"` // new leases for the singleton copies in Put
	// Unfit lists the hosts on which the replacement copies in Remove failed. Returned lists the entries of
	// State.Rebalanced that no longer count against the rebalance budget.
	Unfit    []UnfitHost `json:"unfit,omitempty"`
	Returned []uint64    `json:"returned,omitempty"`
	// Repaid lists the loans whose budget tokens are free again, like Lend.Returned. It is set when the command moves
	// failing copies off a host.
	Repaid []uint64 `json:"repaid,omitempty"`
	// Rehomed lists the copies in Put that start on a host other than the one that had their data.
	Rehomed []Rehomed `json:"rehomed,omitempty"`
	// Moves gives the reasons for the changes of host in Put. It is used only in events.
	Moves []Move `json:"moves,omitempty"`
}

// SetRollout records the progress of an app's rollout. It is rejected if the app's version or
// rollout has changed.
type SetRollout struct {
	App     string  `json:"app"`
	Rollout Rollout `json:"rollout"`
	// Flip swaps the surge and the regular copies, so that the copies of the new version take over. The version becomes
	// stable.
	Flip bool `json:"flip,omitempty"`
	// Revert abandons the version, for Rollout.Reason, and returns the app to its stable version.
	Revert bool `json:"revert,omitempty"`
	// Wait records that the rollout begins to wait for free capacity.
	Wait bool `json:"wait,omitempty"`
}

// Rollback returns an app to a version in its history at a user's request. An empty To means
// the last proved version. Only versioned fields change: count, place, update and stop rules
// stay as last applied.
type Rollback struct {
	App string `json:"app"`
	To  string `json:"to,omitempty"`
	// As is set by Proposal if the target version uses secret values that are retired or deleted. The rollback then creates
	// a new version, and As is its name.
	As string `json:"as,omitempty"`
	At int64  `json:"at,omitempty"` // Unix seconds by the proposer's clock, for the history alone
}

// Heartbeat is the no-op by which a leader proves that its log commits.
type Heartbeat struct{}
