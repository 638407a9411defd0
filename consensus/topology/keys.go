package topology

// GossipPhase is a phase in the rotation of the gossip key.
type GossipPhase string

// The phases of a rotation, in their order.
const (
	GossipInstall GossipPhase = "install" // hosts send with the old key, and accept the new one too
	GossipUse     GossipPhase = "use"     // hosts send with the new key, and accept the old one too
	GossipSteady  GossipPhase = "steady"  // hosts have one key
)
