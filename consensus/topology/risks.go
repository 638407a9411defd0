package topology

// RiskKind names a kind of risk. Users type it after --accept. Package api has the constants and their table.
type RiskKind string

// Risk is a harm that a request may do, or a likely mistake in it.
type Risk struct {
	Kind RiskKind `json:"kind"`
	App  string   `json:"app,omitempty"` // set if the risk can refuse the request, and concerns one app
	Text string   `json:"text"`          // the harm and the way to avoid it, for users
	// Kept is the data from which a new copy can start, in place of empty volumes.
	Kept *KeptData `json:"kept,omitempty"`
	// Refused is set if the request does not go on unless it accepts the kind.
	Refused bool `json:"refused,omitempty"`
}
