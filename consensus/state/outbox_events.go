package state

// The settings of a mesh.
const (
	SettingRebalance  = "rebalance"
	SettingSignatures = "signatures" // whether packages must be signed
	SettingKeys       = "keys"       // the trusted signing keys

	SettingReflexStage  = "reflex_stage"
	SettingServiceRange = "service_range"
	SettingGossipKey    = "gossip_key" // a change of this setting records the rotation phase and key number, never the key
	SettingSelfCordon   = "self_cordon"
	SettingImageRoot    = "image_root"
	SettingImage        = "image"  // the digest that an image name refers to
	SettingSecret       = "secret" // the current version of a secret
	SettingEra          = "era"    // the mesh's era, which rises when a lost quorum is recovered
	SettingLive         = "live"   // a live program was applied, paused, resumed or deleted

	SettingAuthority = "authority" // a digest of the root certificate of the mesh's CA

	SettingWorkers       = "workers"
	SettingConfinedReach = "confined_reach"

	SettingCopyRange     = "copy_range"
	SettingLink          = "link"
	SettingLinkPort      = "link_port"
	SettingLinkMTU       = "link_mtu"
	SettingPrivateRanges = "private_ranges"
)

const (
	// maxOutbox limits how many events may wait to be published; beyond it the oldest are dropped. Events pile up only while
	// the leader cannot write to its disk.
	maxOutbox = 5000
	maxBy     = 256 // maximum length of a requester's name, in bytes
)

// OutboxEvent is an event that a committed command produced. It waits in the outbox, a queue in the replicated state, until a
// leader has published it. If that leader dies, the next one takes over, so delivery is at least once. Exactly one pointer
// field is set.
type OutboxEvent struct {
	Ref
	By    string `json:"by,omitempty"` // the requester; empty: the mesh itself
	Cause Cause  `json:"cause,omitzero"`
	// Chain lists the reflex rules whose actions led to this event, in order.
	Chain string `json:"chain,omitempty"`

	Removed *Revocation       `json:"removed,omitempty"`
	Setting *SettingChange    `json:"setting,omitempty"`
	Staged  *RuleRolloutEvent `json:"staged,omitempty"`
	Intent  *DeclarationEvent `json:"intent,omitempty"`
	Host    *HostEvent        `json:"host,omitempty"`
	Copy    *PlacementEvent   `json:"copy,omitempty"`
	Rollout *RolloutEvent     `json:"rollout,omitempty"`
	Run     *JobRunEvent      `json:"run,omitempty"`

	Maintenance *MaintenanceEvent `json:"maintenance,omitempty"`
	Certificate *CertificateEvent `json:"certificate,omitempty"`
	Release     *ReleaseEvent     `json:"release,omitempty"`
	// Missed counts the events up to this log index that were dropped unpublished because the queue was full.
	Missed uint64 `json:"missed,omitempty"`
}

// RuleRolloutEvent records one step in the staged rollout of a self-healing rule (a reflex) to the hosts.
type RuleRolloutEvent struct {
	Rule   string   `json:"rule"` // the reflex's name, in the format of RuleKey
	Reach  Reach    `json:"reach,omitempty"`
	Hosts  []string `json:"hosts,omitempty"`
	Zone   string   `json:"zone,omitempty"`
	Why    string   `json:"why,omitempty"`
	Former bool     `json:"former,omitempty"` // whether hosts that lack the rule's new version keep using an earlier one
}

// SettingChange is a change of a mesh setting, with values as users write them. From is empty
// for an added key, and To for a removed key.
type SettingChange struct {
	Setting string `json:"setting"` // one of the Setting… names
	From    string `json:"from,omitempty"`
	To      string `json:"to,omitempty"`
}

// countSetFields returns how many of the pointer fields are set. A valid event has exactly one.
func (e OutboxEvent) countSetFields() (n int) {
	for _, set := range []bool{
		e.Removed != nil, e.Setting != nil, e.Staged != nil, e.Intent != nil, e.Host != nil,
		e.Copy != nil, e.Rollout != nil, e.Run != nil, e.Maintenance != nil, e.Certificate != nil, e.Release != nil,
	} {
		if set {
			n++
		}
	}
	return n
}
