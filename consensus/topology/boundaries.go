package topology

// Boundary says how strictly the mesh limits a less trusted party. It is the value of two settings: "workers" limits which
// apps run on worker hosts, and "confined_reach" limits app-scoped operator tokens.
type Boundary string

// Values of Boundary.
const (
	BoundaryAny   Boundary = "any"    // no restriction; the default
	BoundaryOptIn Boundary = "opt-in" // a worker gets only apps that allow it
	BoundaryOwn   Boundary = "own"    // an operator limited to some apps cannot make them depend on other apps
)

// Boundaries holds two security settings of the mesh. One limits which apps may run on worker hosts. The other limits what
// operators with app-scoped tokens may refer to. In a command, an empty field leaves its setting unchanged.
type Boundaries struct {
	Workers       Boundary `json:"workers,omitempty"`
	ConfinedReach Boundary `json:"confined_reach,omitempty"`
}
