package topology

// AdoptionKind classifies a change that a quorum recovery takes from the surviving hosts, because the surviving log lacks
// it.
type AdoptionKind string

// The kinds of change that a quorum recovery takes from the surviving hosts.
const (
	AdoptedHost    AdoptionKind = "host"    // a host has joined
	AdoptedRemoval AdoptionKind = "removal" // a host was removed
	AdoptedApp     AdoptionKind = "app"     // a new app was found; its placement rules and count could not be recovered
	AdoptedChange  AdoptionKind = "change"  // an app was changed
	AdoptedCount   AdoptionKind = "count"   // an app's count was raised to match the copies found on the hosts
	AdoptedCopy    AdoptionKind = "copy"    // a copy was placed on Host
	AdoptedLeft    AdoptionKind = "left"    // a copy with data is gone from its host, and its new host is unknown; it stays stopped
	AdoptedData    AdoptionKind = "data"    // the data of a copy has arrived on Host
	AdoptedMirror  AdoptionKind = "mirror"  // Host holds a mirror of a copy
	AdoptedRemains AdoptionKind = "remains" // data was found for an unknown app; a stopped placeholder app now protects it
	AdoptedReflex  AdoptionKind = "reflex"  // a reflex was declared or changed
)

// Adoption is a change that a quorum recovery takes over from the surviving hosts, because the log lacks it.
type Adoption struct {
	Kind AdoptionKind `json:"kind"`
	Name string       `json:"name"` // name of the host, app, copy or reflex
	Host string       `json:"host,omitempty"`
}
