package metrics

import (
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/health"
)

// Snapshot is the state of a host at one scrape.
type Snapshot struct {
	Members   []gossip.Member
	HasLeader bool // a leader receives this host's reports
	Leader    bool
	Voter     bool
	Mesh      *Mesh // nil unless this host leads and has the reports of the live hosts

	Copies   []Copy
	Leases   map[string]time.Duration // time left on each lease that this host holds, by app
	Reflexes []Reflex
	Traffic  []api.Traffic // request statistics of this host's ingress

	Frozen       bool // the whole mesh is frozen
	FrozenApps   int  // number of apps that are frozen by name
	CertExpires  time.Time
	UnsentEvents uint64
	Slowdown     int
}

// Mesh is the leader's view of the whole mesh.
type Mesh struct {
	Apps            []topology.AppStatus
	Hosts           map[string]bool // whether each enrolled host is alive
	HealthyVoters   int
	UnhealthyVoters int
	GateClosed      bool
	LiveHeld        map[string]bool // by set of apps: whether the live program that manages the set has a problem
	BackupChores    []api.BackupChore
	Addresses       []api.MeshAddress
	Verdict         health.Verdict
}

// Copy is a copy on this host.
type Copy struct {
	App      string
	N        int
	Ready    bool
	Restarts int
	Started  time.Time // zero: the copy does not run

	Measured   bool // whether CPUSeconds and Memory are known
	CPUSeconds float64
	Memory     int64
}

// Reflex names a reflex. App is empty for one that is declared outside of apps.
type Reflex struct{ App, Name string }
