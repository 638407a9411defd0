package events

import "encoding/json"

// RolloutStarted: the rollout of a new version has begun.
type RolloutStarted struct {
	Version  string `json:"version" show:"all"`            // new version
	Previous string `json:"previous,omitempty" show:"all"` // version that the rollout replaces
	Copies   int    `json:"copies"`                        // copies to change
}

// RolloutProgressed: one more step of a rollout is done.
type RolloutProgressed struct {
	Version string `json:"version" show:"all"`         // new version
	Phase   string `json:"phase,omitempty" show:"all"` // canary, rolling or smoke; for blue-green also beside (new set starts), serving, removing
	Updated int    `json:"updated"`                    // copies that run the new version
	Ready   int    `json:"ready"`                      // updated copies that pass their checks
	Want    int    `json:"want"`                       // copies wanted in all
}

// RolloutDone: every wanted copy runs the version and is ready.
type RolloutDone struct {
	Version string `json:"version" show:"all"` // version that now runs
	TookMS  int64  `json:"took_ms"`            // time from started to done
}

// RolloutFailed: the new version failed; the rollout goes no further with it.
type RolloutFailed struct {
	Version string `json:"version" show:"all"`     // version that failed
	Reason  string `json:"reason" show:"sentence"` // the cause, then which copy failed first and where
}

// RolloutRolledback: the app is back on its earlier version.
type RolloutRolledback struct {
	Version string `json:"version" show:"all"`     // version that was given up
	To      string `json:"to" show:"all"`          // earlier version that the app has returned to
	Reason  string `json:"reason" show:"sentence"` // why the version was rolled back
}

// RolloutHeld: the rollout is paused until a person acts.
type RolloutHeld struct {
	Version string `json:"version" show:"all"`     // version that is being rolled out
	Reason  string `json:"reason" show:"sentence"` // why the rollout is paused, and how to resume it
}

// ReflexFired: a rule's condition held and its action was taken.
type ReflexFired struct {
	Rule            string                     `json:"rule" show:"all"`               // name of the rule
	App             string                     `json:"app,omitempty" show:"all"`      // app that the rule is in
	Target          string                     `json:"target,omitempty" show:"all"`   // target of the rule, e.g. copy:web/2
	Act             uint64                     `json:"act,omitempty"`                 // sequence number of this action among the host's automatic actions; never reused
	Facts           map[string]json.RawMessage `json:"facts" show:"numbers"`          // values the rule saw
	Action          string                     `json:"action" show:"verb"`            // the action taken, e.g. restart("cache")
	Emits           []ReflexEmit               `json:"emits,omitempty" show:"all"`    // the rule's emit actions
	Result          string                     `json:"result" show:"outcome"`         // ok, or the error
	Output          string                     `json:"output,omitempty" show:"login"` // end of a hook's output, at most 2 KiB
	SensedToActedUS int64                      `json:"sensed_to_acted_us"`            // time from sensing the condition to taking the action
}

// ReflexEmit is a named signal that a rule has raised by calling emit().
type ReflexEmit struct {
	Name     string `json:"name" show:"all"`               // name given in the emit action
	Severity string `json:"severity,omitempty" show:"all"` // severity given in the emit action
}

// ReflexObserved: a rule that only observes, or is not in force on this host yet, would
// have fired.
type ReflexObserved struct {
	Rule   string                     `json:"rule" show:"all"`                  // name of the rule
	App    string                     `json:"app,omitempty" show:"all"`         // app that the rule is in
	Target string                     `json:"target,omitempty" show:"all"`      // target of the rule
	Facts  map[string]json.RawMessage `json:"facts" show:"numbers"`             // values the rule saw
	Action string                     `json:"action" show:"verb"`               // the action that the rule would have taken
	Reason string                     `json:"reason,omitempty" show:"sentence"` // the safeguard that would have blocked the action
}

// ReflexSuppressed: a rule's condition held, but a safeguard blocked its action or the
// action was not possible.
type ReflexSuppressed struct {
	Rule       string                     `json:"rule" show:"all"`             // name of the rule
	App        string                     `json:"app,omitempty" show:"all"`    // app that the rule is in
	Target     string                     `json:"target,omitempty" show:"all"` // target of the rule
	Facts      map[string]json.RawMessage `json:"facts" show:"numbers"`        // values the rule saw
	Action     string                     `json:"action" show:"verb"`          // the action that was not taken
	Reason     string                     `json:"reason" show:"sentence"`      // what blocked the action, such as a rate limit with its current count
	NeedsHuman bool                       `json:"needs_human,omitempty"`       // a person has to intervene
}

// ReflexCleared: the condition of a rule that had fired no longer holds.
type ReflexCleared struct {
	Rule   string `json:"rule" show:"all"`             // name of the rule
	App    string `json:"app,omitempty" show:"all"`    // app that the rule is in
	Target string `json:"target,omitempty" show:"all"` // target of the rule
	HeldMS int64  `json:"held_ms"`                     // how long the condition had been true
}

// ReflexStaged: the staged rollout of a new or changed rule has entered its next stage. Only rules whose actions affect
// other hosts are rolled out gradually.
type ReflexStaged struct {
	Rule  string   `json:"rule" show:"all"`            // name of the rule
	App   string   `json:"app,omitempty" show:"all"`   // app that the rule is in
	Stage string   `json:"stage" show:"all"`           // where the rule is enabled: none, host (one), part (some), all (still watched) or done
	Hosts []string `json:"hosts,omitempty" show:"all"` // hosts on which the new rule is enabled, while it is not yet enabled on all
	Zone  string   `json:"zone,omitempty" show:"all"`  // zone of the hosts on which the rule is in force
}

// ReflexReverted: a new or changed rule caused problems during its staged rollout. It is disabled on all hosts until it is
// applied again.
type ReflexReverted struct {
	Rule   string `json:"rule" show:"all"`          // name of the rule
	App    string `json:"app,omitempty" show:"all"` // app that the rule is in
	Reason string `json:"reason" show:"sentence"`   // what went wrong, and on which host
	Former bool   `json:"former,omitempty"`         // the previous version is in force everywhere
}

// LeaderElected: the host became the leader.
type LeaderElected struct {
	Term   uint64 `json:"term"`             // Raft term
	Voters int    `json:"voters,omitempty"` // number of voters
}

// LeaderLost: the host is no longer the leader.
type LeaderLost struct {
	Term   uint64 `json:"term"`                        // Raft term that ended
	Reason string `json:"reason,omitempty" show:"all"` // why the host lost the leadership, if known
}

// IntentApplied: a declaration was added or changed, or an operation such as a restart was requested for an app.
type IntentApplied struct {
	Kind   string   `json:"kind" show:"all"`                  // block type of the declaration, such as "app", "reflex", "sense" or "backup_target"
	Op     string   `json:"op" show:"all"`                    // add or change; for an app also stop, start, restart, rollback or move
	Fields []string `json:"fields,omitempty" show:"all"`      // paths that changed
	Copy   *int     `json:"copy,omitempty"`                   // number of the copy, if the operation is for a single copy
	By     string   `json:"by,omitempty" show:"all"`          // who asked for it
	Reason string   `json:"reason,omitempty" show:"sentence"` // what was changed and why, if a live program did it
}

// IntentRemoved: a declaration was removed.
type IntentRemoved struct {
	Kind   string `json:"kind" show:"all"`                  // kind of declaration, such as app or reflex
	By     string `json:"by,omitempty" show:"all"`          // who removed it
	Reason string `json:"reason,omitempty" show:"sentence"` // why it was removed, if a live program did it
}

// MeshChanged: a mesh-wide setting has changed.
type MeshChanged struct {
	Setting string `json:"setting" show:"all"`        // what has changed. Settings of "ganglion mesh set" appear under their own names: rebalance, reflex_stage, service_range, image_root, self_cordon, workers, confined_reach, private_ranges, copy_range, link, link_port and link_mtu. The other values are image (the digest behind an image name), gossip_key, authority (the root certificate of the mesh's CA, as a digest), tokens, live (a live program was applied, paused, resumed or deleted), secret (a secret's current version), signatures (whether packages must be signed) and keys (the trusted signing keys)
	From    string `json:"from,omitempty" show:"all"` // old value; for keys, the removed key and its name; for tokens, the token's old state
	To      string `json:"to,omitempty" show:"all"`   // new value, such as an added key, a token's new state or a key rotation's new phase
	By      string `json:"by,omitempty" show:"all"`   // who changed it
}

// MeshMissed: the events of some of the leader's decisions were lost.
type MeshMissed struct {
	Decisions uint64 `json:"decisions"` // how many of the leader's decisions have no event
}

// MeshCertificateIssued: a route's DNS name has a new certificate.
type MeshCertificateIssued struct {
	Name   string `json:"name" show:"all"`     // DNS name
	Issuer string `json:"issuer" show:"login"` // the ACME CA's URL; or "mesh" with the CA's digest; or "secret" with name and version
	Until  string `json:"until" show:"all"`    // when the certificate expires, in RFC 3339
}

// MeshCertificateFailed: the certificate for a route's DNS name could not be obtained or renewed. Further attempts that fail
// for the same reason have no event.
type MeshCertificateFailed struct {
	Name   string `json:"name" show:"all"`        // DNS name
	Reason string `json:"reason" show:"sentence"` // cause and remedy
}

// FreezeFrozen: the host has stopped all automatic action.
type FreezeFrozen struct {
	Epoch uint64   `json:"epoch"`                     // freeze epoch
	Hard  bool     `json:"hard"`                      // true if even crashed copies are not restarted
	Apps  []string `json:"apps,omitempty" show:"all"` // the frozen apps; empty means all
	By    string   `json:"by,omitempty" show:"all"`   // the host that took the request
	User  string   `json:"user,omitempty" show:"all"` // who froze it
}

// FreezeThawed: the host has resumed automatic action after a freeze.
type FreezeThawed struct {
	Epoch uint64 `json:"epoch"`                     // epoch of the thaw
	By    string `json:"by,omitempty" show:"all"`   // the host that took the request
	User  string `json:"user,omitempty" show:"all"` // who thawed it
}

// UserEmitted: a person or a script has run `ganglion emit`. The subject names the host that took the request.
type UserEmitted struct {
	Name string `json:"name" show:"all"` // the name that the command was given
	By   string `json:"by" show:"all"`   // who emitted it
}

// ReleaseStarted: an apply, a rollback or a restore has changed a project.
type ReleaseStarted struct {
	Number     int      `json:"number"`                      // number of the release
	Note       string   `json:"note,omitempty" show:"login"` // its note, or the commit of its files
	RollbackTo int      `json:"rollback_to,omitempty"`       // for a rollback, the release to which the project returns
	Apps       []string `json:"apps" show:"all"`             // the project's apps, at most 100
	By         string   `json:"by,omitempty" show:"all"`     // who asked for it
}

// ReleaseEnded: a release has an outcome. A failed release that recovers ends once more, as done.
type ReleaseEnded struct {
	Number  int      `json:"number"`                           // number of the release
	Note    string   `json:"note,omitempty" show:"login"`      // its note, or the commit of its files
	Outcome string   `json:"outcome" show:"all"`               // done, failed or superseded
	Reason  string   `json:"reason,omitempty" show:"sentence"` // which app failed, and why
	Apps    []string `json:"apps" show:"all"`                  // the project's apps, at most 100
}
