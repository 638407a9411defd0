// Package api has the requests, answers and errors of the agent's HTTP API as Go types. Package client makes the calls.
//
// [CodeOf] returns the [Code] of an error, which says whether the request has changed anything. [Mesh], [Host], [Trouble]
// and [ApplyResponse] are the most common answers. The status of an app is in package consensus/topology.
//
// docs/api.md lists the routes. All paths begin with /v1. Bodies are JSON; streams are NDJSON, one value a line. Every agent
// serves every public path, and forwards requests that need the leader.
package api

import (
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// Mesh is the answer of GET /v1/mesh.
type Mesh struct {
	ID       string   `json:"id"`
	Name     string   `json:"name"`
	Revision uint64   `json:"revision"`
	Leader   string   `json:"leader"`
	Voters   []string `json:"voters"`
	Frozen   *Frozen  `json:"frozen"`
	Held     string   `json:"held,omitempty"`      // why the copies of lost hosts are not being moved to other hosts
	GateShut bool     `json:"gate_shut,omitempty"` // the failure gate blocks automatic moves, as too many hosts look unhealthy

	Signing   *MeshSigning `json:"signing,omitempty"`
	Rebalance string       `json:"rebalance"`         // limit on copies moved for rebalancing, such as "10/10m", or "off"
	Balance   string       `json:"balance,omitempty"` // the current activity of rebalancing, or why it waits

	// ReflexStage is how long a new self-healing rule must run without problems before it is enabled on more hosts. It is a
	// duration such as "2m", or "off".
	ReflexStage  string `json:"reflex_stage"`
	ServiceRange string `json:"service_range"`         // IP range of service addresses, such as "198.19.0.0/17"
	ImageRoot    string `json:"image_root,omitempty"`  // whether containers may run as root: "on" or "off"
	SelfCordon   string `json:"self_cordon,omitempty"` // whether unfit hosts may cordon themselves: "on" or "off"

	CopyRange string `json:"copy_range,omitempty"` // IP range for copies with their own network, such as "10.198.0.0/16"
	Link      string `json:"link,omitempty"`       // tunnel between hosts: "wireguard" or "vxlan"; empty until the mesh needs one
	LinkPort  int    `json:"link_port,omitempty"`  // UDP port of the tunnel between hosts, such as 7949
	LinkMTU   int    `json:"link_mtu,omitempty"`   // MTU of the tunnel between hosts, such as 1420

	PrivateRanges string `json:"private_ranges,omitempty"` // more networks that count as private, separated by commas, or "none"

	topology.Boundaries

	// Live has the status of each user program that generates declarations, such as an autoscaler. The fields
	// LiveStatus.Reads and LiveStatus.Decisions are left empty.
	Live []LiveStatus `json:"live,omitempty"`

	BackupChores []BackupChore `json:"backup_chores,omitempty"` // periodic work on backup targets; omitted for an operator limited to some apps

	// UnsavedSecrets are the secrets that backed-up data may need, if no target backs up the mesh. They are omitted for an
	// operator who is limited to some apps.
	UnsavedSecrets []string `json:"unsaved_secrets,omitempty"`

	Notifies []NotifyStatus `json:"notifies,omitempty"` // state of the notify webhooks; omitted for an operator limited to some apps

	// ExpiringTokens are the operators' tokens that expire soon and need a replacement. They are omitted for an operator
	// who is limited to some apps.
	ExpiringTokens []ExpiringToken `json:"expiring_tokens,omitempty"`

	// UnconfinedTokens are the valid tokens for some apps that are not confined, although their makers have not asked for that.
	// They are omitted for an operator who is limited to some apps.
	UnconfinedTokens []UnconfinedToken `json:"unconfined_tokens,omitempty"`

	// Addresses are the floating IP addresses of the mesh. An operator who is limited to some apps gets only the address of
	// the ingress.
	Addresses []MeshAddress `json:"addresses,omitempty"`

	Stale bool `json:"stale,omitempty"` // the answer was given without a leader and may be outdated; see Leaderless
}

// ExpiringToken is a token that is in use and expires soon.
type ExpiringToken struct {
	Operator string    `json:"operator"`
	Expires  time.Time `json:"expires"`
}

// UnconfinedToken is a token that was made before tokens for some apps were confined by default.
type UnconfinedToken struct {
	ID       string `json:"id"`
	Operator string `json:"operator"`
}

// MeshSettings is the body of POST /v1/mesh. Empty fields leave their settings unchanged.
type MeshSettings struct {
	Rebalance string `json:"rebalance,omitempty"` // rebalancing: "off", "on", or a limit on copies moved per period, such as "10/10m"

	// ReflexStage sets whether new self-healing rules are enabled on a few hosts at a time. It is "off", "on", or how long
	// each stage must run without problems, such as "2m".
	ReflexStage  string `json:"reflex_stage,omitempty"`
	ServiceRange string `json:"service_range,omitempty"` // IPv4 range of service addresses, such as "198.19.0.0/17"
	ImageRoot    string `json:"image_root,omitempty"`    // whether containers may run as root: "on" or "off"
	SelfCordon   string `json:"self_cordon,omitempty"`   // whether unfit hosts may cordon themselves: "on" or "off"

	CopyRange string `json:"copy_range,omitempty"` // IPv4 range for copies with their own network, such as "10.198.0.0/16"
	Link      string `json:"link,omitempty"`       // tunnel between hosts: "wireguard" or "vxlan"
	LinkPort  int    `json:"link_port,omitempty"`  // UDP port of the tunnel between hosts
	LinkMTU   int    `json:"link_mtu,omitempty"`   // MTU of the tunnel between hosts, from 576 to 1420

	PrivateRanges string `json:"private_ranges,omitempty"` // more networks that count as private, separated by commas, or "none"

	topology.Boundaries
}

// MeshSet is the answer of POST /v1/mesh.
type MeshSet struct {
	Revision uint64 `json:"revision"`
	MeshSettings
}

// Frozen describes a freeze of automatic actions: its epoch and its scope.
type Frozen struct {
	Epoch uint64    `json:"epoch"`
	Hard  bool      `json:"hard"`
	Apps  []string  `json:"apps"`
	Until time.Time `json:"until,omitzero"` // when the leader ends the freeze; zero if it lasts until a thaw is requested
}

// FreezeRequest is the body of POST /v1/freeze, which pauses automatic actions for the listed apps, or for the whole mesh if
// the list is empty. Crashed copies are still restarted on their hosts, unless Hard is true.
type FreezeRequest struct {
	Apps []string        `json:"apps,omitempty"`
	Hard bool            `json:"hard,omitempty"`
	For  intent.Duration `json:"for,omitempty"` // how long until the leader ends the freeze; 0 means no time limit
}

// ThawRequest is the body of POST /v1/thaw. It carries the asking host's freeze records,
// so that the thaw also ends freezes that the leader has not seen.
type ThawRequest struct {
	Records [][]byte `json:"records,omitempty"`
}

// FreezeState says whether automatic actions are paused, as far as the answering host knows. It is the response of GET
// /v1/local/freeze, POST /v1/freeze and POST /v1/thaw.
type FreezeState struct {
	Host    string   `json:"host"`
	Frozen  *Frozen  `json:"frozen"`
	By      string   `json:"by,omitempty"`      // who requested the last freeze or thaw
	Thawed  uint64   `json:"thawed,omitempty"`  // sequence number of the last command that resumed automatic actions
	Records [][]byte `json:"records,omitempty"` // the host's signed freeze records, to be sent in a ThawRequest
}

// Host is one line of GET /v1/hosts.
type Host struct {
	Name   string            `json:"name"`
	Addr   string            `json:"addr"`
	Status string            `json:"status"` // joining, alive, suspect, failed or left
	Drain  topology.Drain    `json:"drain"`
	Role   string            `json:"role"` // leader, voter, agent or worker
	Labels map[string]string `json:"labels"`
	Vitals Vitals            `json:"vitals"`
	Copies int               `json:"copies"`
	// Version is the release of the host's agent. It is empty if that agent has not reported it.
	Version string `json:"version,omitempty"`
	// Worker says that the host only runs its copies. It serves no operators.
	Worker bool `json:"worker,omitempty"`
	// MeshAddr is the HOST:PORT of the host's mesh port, if gossip knows it.
	MeshAddr string `json:"mesh_addr,omitempty"`
	// NeverVoter says that the host has voter = "never", or is a worker.
	NeverVoter bool `json:"never_voter,omitempty"`
	// Addresses are the floating addresses that the host holds, sorted by address.
	Addresses []HostAddress `json:"addresses,omitempty"`
	Note      string        `json:"note,omitempty"` // why the host cannot work as it should; several reasons are separated by "; "
	// Notes lists the same reasons as the field Note, one entry for each.
	Notes []Note `json:"notes,omitempty"`
	// Maintenance is set while this host is being rebooted or upgraded, or after that has failed.
	Maintenance *topology.MaintenanceStatus `json:"maintenance,omitempty"`
	// Settings says which of the host's settings are local and which are declared centrally. It is nil if the host does not
	// accept central settings.
	Settings *HostSettings `json:"settings,omitempty"`
	// Ingress is set for the hosts that are to run the ingress.
	Ingress *IngressReport `json:"ingress,omitempty"`
	// Data lists the data of apps on the host; only with ?data=true.
	Data []topology.AppData `json:"data,omitempty"`

	Stale bool `json:"stale,omitempty"` // the answer was given without a leader and may be outdated; see Leaderless

	// Reflexes lists the self-healing rules on this host that need an operator's attention.
	Reflexes []ReflexTrouble `json:"reflexes,omitempty"`

	// BrokenPaths lists the network paths to this host that fail, or that other hosts avoid. Only a leader knows them.
	BrokenPaths []BrokenPaths `json:"broken_paths,omitempty"`

	// Cordon is set while the host has taken itself out of service.
	Cordon *Cordon `json:"cordon,omitempty"`
	// Disk is why the host's disk refuses writes. DiskFull is set if freeing space would fix that.
	Disk     string `json:"disk,omitempty"`
	DiskFull bool   `json:"disk_full,omitempty"`
	// Reporting is true while the leader receives this host's reports. If it is false, the troubles listed for the host may
	// be outdated.
	Reporting bool `json:"reporting,omitempty"`
	// Starting is set while the host's agent has not run long enough to detect all troubles.
	Starting bool `json:"starting,omitempty"`
}

// Cordon says why a host has taken itself out of service.
type Cordon struct {
	Cause topology.Cordon `json:"cause"`
	Why   string          `json:"why,omitempty"` // details: the disk fault, or the names of the rules that cordoned the host
	// Ignored says why the mesh does not act on the cordon. Only the leader sets it.
	Ignored string `json:"ignored,omitempty"`
}

// HostSettings says which of a host's settings are configured on the host itself, and which centrally in the mesh. It covers
// only the keys for which both are possible.
type HostSettings struct {
	Declared []string `json:"declared,omitempty"` // keys whose values are declared centrally in the mesh
	Own      []string `json:"own,omitempty"`      // keys that are set locally: in agent.hcl, by a flag or by an environment variable
	// Hosts apply changed central settings one at a time. The field Waits is the reason why this host has not applied them
	// yet. The field Turn is true while it is applying them.
	Waits string `json:"waits,omitempty"`
	Turn  bool   `json:"turn,omitempty"`
}

// HostAddress is a floating address that a host holds, with the fencing token of its lease.
type HostAddress struct {
	Address string `json:"address"`
	Token   uint64 `json:"token"`
}

// Vitals are a host's resource gauges as ratios, and the age of that reading. AgeMS is -1 if nothing is known.
type Vitals struct {
	CPU      float64 `json:"cpu"`
	Memory   float64 `json:"memory"`
	Disk     float64 `json:"disk"`
	Pressure float64 `json:"pressure"`
	AgeMS    int64   `json:"age_ms"`
}

// Peer is one line of GET /v1/peers: the Raft server of a host.
type Peer struct {
	Name    string `json:"name"`
	Addr    string `json:"addr"`
	Voter   bool   `json:"voter"`
	Leader  bool   `json:"leader"`
	Healthy bool   `json:"healthy"`
	Stale   bool   `json:"stale,omitempty"` // the answer was given without a leader and may be outdated; see Leaderless
}

// ApplyRequest is the body of POST /v1/apply and POST /v1/plan.
type ApplyRequest struct {
	Intents     intent.Intents `json:"intents"`
	Set         string         `json:"set,omitempty"`
	Prune       bool           `json:"prune,omitempty"`
	PartVolumes bool           `json:"part_volumes,omitempty"` // accept the risks volume-files and prune-data, as --yes does
	Take        bool           `json:"take,omitempty"`         // allow taking over declarations that were applied as part of another project
	Keep        []string       `json:"keep,omitempty"`         // apps of the set that are left out on purpose; Prune does not remove them
	AwaitData   []string       `json:"await_data,omitempty"`   // apps to place but keep stopped until they are explicitly started
	Lose        []string       `json:"lose,omitempty"`         // hosts whose loss to simulate; only for a plan
	Drain       []string       `json:"drain,omitempty"`        // hosts whose drain to simulate; only for a plan

	// Secrets has secret values, by name, to store together with the apps that use them. They become part of the same
	// project as those apps.
	Secrets map[string][]byte `json:"secrets,omitempty"`
	// Accept lists the kinds of risks that do not refuse the request.
	Accept []RiskKind `json:"accept,omitempty"`
	// Prefixed says that the names carry the prefix of the project Set, as those of apply -p and of Compose do.
	Prefixed bool `json:"prefixed,omitempty"`
	// Shared says that the project does not become the owner of the host blocks, the backup targets and the ingress.
	Shared bool `json:"shared,omitempty"`
	// Note describes the release that this apply makes.
	Note string `json:"note,omitempty"`
}

// ApplyResponse describes the committed changes.
type ApplyResponse struct {
	Revision uint64            `json:"revision"`
	Changes  []intent.Change   `json:"changes"`
	Versions map[string]string `json:"versions"` // the version that each app in the request is now rolling out
	// Release is the number of the release that the apply has begun in the project Set, or 0.
	Release int `json:"release,omitempty"`
	// Warnings are lint findings about the declared reflexes.
	Warnings []reflexes.Finding `json:"warnings,omitempty"`
	// Staged lists the reflex rules that will be rolled out gradually, starting on one host. Stage is how long they must run
	// without problems before they reach more hosts.
	Staged []string `json:"staged,omitempty"`
	Stage  string   `json:"stage,omitempty"`
	// Data lists the data of the removed apps, as far as hosts reported it.
	Data []topology.AppData `json:"data,omitempty"`
	// Risks lists the risks that the request has accepted, and the warnings.
	Risks []Risk `json:"risks,omitempty"`

	// These lists repeat the texts of some kinds of Risks. AddRisks fills them in, by the table of kinds.
	Dangling       []string `json:"dangling,omitempty"`
	UnknownLabels  []string `json:"unknown_labels,omitempty"`
	HostWarnings   []string `json:"host_warnings,omitempty"`
	BackupWarnings []string `json:"backup_warnings,omitempty"`
	EarlierData    []string `json:"earlier_data,omitempty"`
	LinkWarnings   []string `json:"link_warnings,omitempty"`
	WorkerWarnings []string `json:"worker_warnings,omitempty"` // only a leader of release 0.6 sends it
	UpdateWarnings []string `json:"update_warnings,omitempty"`
	Unguarded      []string `json:"unguarded,omitempty"`

	// Ready gives the number of copies that stay ready during the update, for each app that may need a quorum.
	Ready []topology.ReadyLeft `json:"ready,omitempty"`
	// LostSecrets names the secrets of a restored snapshot that no known key can decrypt.
	LostSecrets []string `json:"lost_secrets,omitempty"`
	// Parted lists the volumes whose existing files are not visible under the new declarations. It is set after an apply
	// with PartVolumes, and after a snapshot was restored.
	Parted []topology.PartedVolume `json:"parted,omitempty"`
	// KeptImages lists the images that stay although their tags have moved. The client fills it in,
	// since agents do not contact registries.
	KeptImages []KeptImage `json:"kept_images,omitempty"`
}

// KeptImage is an image that the mesh keeps at its current digest, although its tag has moved.
type KeptImage struct {
	Name   string `json:"name"`
	Digest string `json:"digest"`
	Why    string `json:"why"`
}

// AppVersion is one line of GET /v1/apps/{app}/history.
type AppVersion struct {
	Version string     `json:"version"`
	Applied *time.Time `json:"applied"`      // by the clock of the host that accepted the change; null if not known
	By      string     `json:"by,omitempty"` // who asked for it, if known
	Outcome string     `json:"outcome"`      // under way, done, held, rolledback or superseded
	Why     string     `json:"why,omitempty"`
	Current bool       `json:"current,omitempty"` // this is the app's desired version
	Back    bool       `json:"back,omitempty"`    // a rollback created this entry
	Index   uint64     `json:"index"`             // Raft index of the change that created this entry

	Digest  string         `json:"digest,omitempty"`  // digest of the version's container image
	Secrets map[string]int `json:"secrets,omitempty"` // version of each secret that this app version uses, by secret name
	Pruned  []string       `json:"pruned,omitempty"`  // apps of the same Compose project that were pruned between this entry and the next
}

// RollbackRequest is the body of POST /v1/apps/{app}/rollback.
type RollbackRequest struct {
	To string `json:"to,omitempty"` // a version in the history; empty means the last one that proved good
	// PartVolumes allows the rollback even if it cuts the app off from a volume's existing files, as when the volume's path
	// changes.
	PartVolumes bool `json:"part_volumes,omitempty"`
	// Accept lists the kinds of risks that do not refuse the request.
	Accept []RiskKind `json:"accept,omitempty"`
}

// RollbackResponse describes a rollback. Changes lists the differences between the two
// versions.
type RollbackResponse struct {
	ApplyResponse
	From string `json:"from"` // the version that the app had
	// These three fields are set if nothing was done because the app had already been rolled back. In order, they hold the
	// abandoned version, the reason why it was abandoned, and an older version to which the user can still roll back.
	GivenUp string `json:"given_up,omitempty"`
	Why     string `json:"why,omitempty"`
	Earlier string `json:"earlier,omitempty"`

	Parted []topology.PartedVolume `json:"parted,omitempty"` // the volumes whose files the app no longer sees
	// SecretWarnings repeats the texts of the risks of the kind secret-change.
	SecretWarnings []string `json:"secret_warnings,omitempty"`
}

// ScaleRequest is the body of POST /v1/apps/{app}/scale.
type ScaleRequest struct {
	Count int `json:"count"`
}

// Endpoint is one line of GET /v1/endpoints.
type Endpoint struct {
	Copy  string         `json:"copy"`
	Host  string         `json:"host"`
	Addr  string         `json:"addr"`
	Ports map[string]int `json:"ports"`
	// Published has, by port, the HOST:PORT at which the copy's host publishes it.
	Published map[string]string `json:"published,omitempty"`
	// Reach says, by port, whether the copy answers other hosts; only with ?try=true.
	Reach map[string]PortReach `json:"reach,omitempty"`
}

// InitRequest is the body of POST /v1/init.
type InitRequest struct {
	Name string `json:"name"`
}

// InitResponse carries the details that another host needs to join.
type InitResponse struct {
	MeshID  string     `json:"mesh_id"`
	Name    string     `json:"name"`
	Seed    string     `json:"seed"`
	Token   string     `json:"token"`
	Expires *time.Time `json:"expires,omitempty"` // when the join token expires
	// OtherSeeds are the host's addresses in other private networks, for hosts that do not reach Seed.
	OtherSeeds []string `json:"other_seeds,omitempty"`
	// NoHostBlocks is set if the host lacks allow_host_blocks.
	NoHostBlocks bool `json:"no_host_blocks,omitempty"`
}

// JoinRequest is the body of POST /v1/join. With only Name set, it gives a machine that was cloned from another host an
// identity of its own.
type JoinRequest struct {
	Seeds []string `json:"seeds,omitempty"`
	Token string   `json:"token,omitempty"`
	Name  string   `json:"name,omitempty"`
}

// JoinResponse names the mesh that the host has joined.
type JoinResponse struct {
	MeshID string `json:"mesh_id"`
	Name   string `json:"name"`
	Host   string `json:"host"`
	// NoHostBlocks is set if the host lacks allow_host_blocks.
	NoHostBlocks bool `json:"no_host_blocks,omitempty"`
	// Found lists the hosts that a member has found at the seeds of a request without a token. Warnings has a line for each
	// other seed.
	Found    []string `json:"found,omitempty"`
	Warnings []string `json:"warnings,omitempty"`
}

// RemoveRequest is the body of POST /v1/hosts/{host}/remove. Force removes the host even
// if its decommission cannot be verified.
type RemoveRequest struct {
	Force bool `json:"force,omitempty"`
}

// Removal is the progress of a host's removal. The client repeats the request until Done
// is set.
type Removal struct {
	Host     string   `json:"host"`
	ID       string   `json:"id"` // id of the host identity that the removal revokes
	Done     bool     `json:"done"`
	Waiting  string   `json:"waiting,omitempty"`
	Revision uint64   `json:"revision,omitempty"` // mesh revision at which the host was removed from the list of members
	Proved   []string `json:"proved"`             // what was verified to be removed: "copies", "files", "peer" or "identity"
	Unproved []string `json:"unproved"`           // what could not be verified to be removed, such as "copies" or "files"
	// Data lists the data that apps had on the host before the removal.
	Data []topology.AppData `json:"data,omitempty"`
	// Secrets lists the secrets to which the removed host had access. They may need to be rotated.
	Secrets []SeenSecret `json:"secrets,omitempty"`
	// WithData maps each secret that was exposed to the removed host to the stateful apps that use it. Rotating such a
	// secret needs care, because stored data may depend on the old value.
	WithData map[string][]string `json:"with_data,omitempty"`
	// OwnToken is the id of the token with which the caller is logged in, if any.
	OwnToken string `json:"own_token,omitempty"`
	// Credentials lists the exposed secrets that give access to backup storage. It maps each secret's name to the backup
	// targets that use it.
	Credentials map[string][]string `json:"credentials,omitempty"`
	// Passwords lists the exposed secrets that are encryption passwords of backups. It maps each secret's name to the backup
	// targets that use it.
	Passwords map[string][]string `json:"passwords,omitempty"`
	// Certificates is set if the host could read the private keys of certificates that the mesh obtained.
	// CertificateKeys is set if it could read the key of the ACME account, or of the mesh's CA for routes.
	Certificates    bool `json:"certificates,omitempty"`
	CertificateKeys bool `json:"certificate_keys,omitempty"`
	// Tokens lists the tokens that were made on the host and are still valid.
	Tokens []TokenInfo `json:"tokens,omitempty"`
}

// Why is the answer of GET /v1/why/{name}: the events that led to the current state.
type Why struct {
	Events  []events.Event `json:"events"`  // each cause before its effect
	Missing []string       `json:"missing"` // hosts that could not be asked
	// Truncated is set if the search has reached its limit of depth or time, so that earlier causes may be missing.
	Truncated bool `json:"truncated,omitempty"`
}

// NATS describes how a NATS client connects.
type NATS struct {
	URLs     []string `json:"urls"`
	Subjects string   `json:"subjects"` // the first subject pattern in Patterns
	Embedded bool     `json:"embedded"`
	Note     string   `json:"note,omitempty"`

	Patterns []string   `json:"patterns,omitempty"` // all subject patterns that the caller's rights cover
	Access   NATSAccess `json:"access,omitempty"`   // how to authenticate to the mesh's embedded NATS servers
	// The agent's CA and credentials files for external NATS servers. They are set only for a caller on the agent's host.
	CAFile    string `json:"ca_file,omitempty"`
	CredsFile string `json:"creds_file,omitempty"`
}

// NATSAccess says how the caller authenticates to the mesh's embedded NATS servers.
type NATSAccess string

// The kinds of access.
const (
	NATSOpen          NATSAccess = "open"        // connect to the first URL, without credentials
	NATSByCertificate NATSAccess = "certificate" // connect to any URL, with the client certificate used for this API request
)

// Version is the answer of GET /v1/version.
type Version struct {
	Version string `json:"version"`
	Host    string `json:"host"`
	Mesh    string `json:"mesh,omitempty"` // empty: the agent has no mesh yet
	Driver  string `json:"driver"`
	Pid     int    `json:"pid"`
	// MeshID is empty if the host has no mesh, or is a clone of another host.
	MeshID string `json:"mesh_id,omitempty"`
	// GossipPort is 0 whenever MeshID is empty.
	GossipPort int `json:"gossip_port,omitempty"`
	// AutomaticStart is what the agent would do at its next start, if this member left its mesh.
	AutomaticStart AutomaticStart `json:"automatic_start,omitempty"`
}

// AutomaticStart is what its configuration makes the agent of a host without a mesh do. Empty means that it waits.
type AutomaticStart string

// The values of AutomaticStart.
const (
	StartInit AutomaticStart = "init" // it creates a mesh
	StartJoin AutomaticStart = "join" // it joins through its seeds
)

// MoveRequest is the body of POST /v1/apps/{app}/move.
type MoveRequest struct {
	Host  string `json:"host"`
	Empty bool   `json:"empty,omitempty"` // start the copy without its data, which stays on the old host
	// Restore, if true, means that the user will supply the data by hand, because the copy's old host was removed. The copy
	// does not start on the new host until the files are there.
	Restore bool `json:"restore,omitempty"`
}

// MoveResponse names the copy that is moved.
type MoveResponse struct {
	Revision uint64 `json:"revision"`
	Copy     string `json:"copy"`
	From     string `json:"from,omitempty"` // the copy's previous host; empty if it ran nowhere
	To       string `json:"to"`
	// Left lists large data that stays behind on the old host.
	Left []topology.AppData `json:"left,omitempty"`
	// Group lists the apps that move together, if the app is in a group.
	Group []string `json:"group,omitempty"`
	// Warning is set if the move puts too many copies of a clustered app (one with peers) on one host: more than the app can
	// afford to lose at once.
	Warning string `json:"warning,omitempty"`
}

// DrainRequest is the body of POST /v1/hosts/{host}/drain; it may be absent.
type DrainRequest struct {
	MoveData bool `json:"move_data,omitempty"` // move copies with volumes, and their data, to other hosts
	Stop     bool `json:"stop,omitempty"`      // stop the copies that no other host can take, until the drain is ended
}

// LogChunk is one line of GET /v1/logs: a piece of a copy's output, or an error.
type LogChunk struct {
	Copy   string `json:"copy"`
	Host   string `json:"host"`
	Stream string `json:"stream,omitempty"` // stdout or stderr
	Data   string `json:"data,omitempty"`
	Next   string `json:"next,omitempty"` // cursor to resume after this line, for ?after= of GET /v1/local/logs
	Error  string `json:"error,omitempty"`

	Time time.Time `json:"time,omitzero"` // when the output was written, to a tenth of a second
	// Start numbers the process that wrote the output. It is 1 when the copy is first started on a host, and rises with each
	// restart.
	Start   int       `json:"start,omitempty"`
	Version string    `json:"version,omitempty"` // app version of the process that wrote the output
	Began   time.Time `json:"began,omitzero"`    // when the process that wrote the output started
	Ended   time.Time `json:"ended,omitzero"`    // when that process ended; zero if it had not when the line was read
	Exit    string    `json:"exit,omitempty"`    // how the process that wrote the output ended; see Run.Exit
	// Filtered confirms that the host has applied ?grep=, ?since_time= and ?until_time=. Hosts before 0.7 ignore them.
	Filtered bool `json:"filtered,omitempty"`
}

// Run is an element of GET /v1/runs. It describes one section of a copy's logs: from when the copy was scheduled on a host
// until it ended, including restarts. For a job, that is one run with its retries.
type Run struct {
	Copy    string    `json:"copy"`
	Host    string    `json:"host"`
	Version string    `json:"version"`
	Starts  int       `json:"starts"` // how often the process was started; 0 if no host has logs of this run
	Began   time.Time `json:"began"`
	Ended   time.Time `json:"ended,omitzero"`
	// Exit is how the last start ended: the exit code, the name of a signal, or stopped, fenced or
	// unknown. It is empty while the copy runs, and if no agent saw the end.
	Exit  string `json:"exit,omitempty"`
	Bytes int64  `json:"bytes"` // the size of its output
	From  string `json:"from"`  // From and Until select the run's output, as ?from= and ?until= of GET /v1/logs
	Until string `json:"until"`
}
