package topology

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
	// Overtaken names the declaration, such as "app web", that has changed since the writer read it.
	Overtaken string `json:"-"`
}

func (r *Rejected) Error() string { return r.Why }
