package reflexes

import (
	"fmt"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/spec/expr"
)

// VarID identifies a variable in the table; the zero VarID is none. The numbers differ
// between builds, so variables are stored and sent by name.
type VarID uint16

// Var is one variable that conditions can read.
type Var struct {
	Name   string
	Type   expr.Type
	Unit   string // such as "ratio", "bytes" or "seconds"; "" for plain numbers, strings and booleans
	Scope  Scope  // the kind of object that the variable describes, such as a host or a disk
	Source string // where the values come from, as the API reports it
	Doc    string // a one-line description
	// MaxAge is the age after which a value is unknown, unless the rule overrides it. Zero means that values do not expire,
	// because the sense reports each change.
	MaxAge time.Duration
	// Edge marks a variable that counts single events, such as exits, and so only rises. See Reading.
	Edge bool
	// With links a variable that describes an event to the counter of such events. For example, exit.code is linked to
	// exit.count. Rules can read both only while they evaluate a new event.
	With VarID
	// Of and Window define a count of recent events, which the engine computes. For example, exit.count_1m has Of =
	// ExitCount and Window = time.Minute. AlsoOf is a second counter of the same sense, whose events count too.
	Of     VarID
	AlsoOf VarID
	Window time.Duration
}

// Sampled reports whether the variable is polled, so that its value can expire.
func (v *Var) Sampled() bool { return v.MaxAge > 0 }

// Kind returns how the variable behaves: "sampled", "state", "edge" or "count".
func (v *Var) Kind() string {
	switch {
	case v.Edge, v.With != 0:
		return "edge"
	case v.Window > 0:
		return "count"
	case v.Sampled():
		return "sampled"
	}
	return "state"
}

// Info returns the variable's row of the table. The caller must not modify it.
func (id VarID) Info() *Var {
	if int(id) >= len(varTable) {
		return &varTable[0]
	}
	return &varTable[id]
}

// String returns the name as users write it.
func (id VarID) String() string {
	if id == 0 || int(id) >= len(varTable) {
		return fmt.Sprintf("variable %d", uint16(id))
	}
	return varTable[id].Name
}

// MarshalText implements encoding.TextMarshaler. It returns the variable's name.
func (id VarID) MarshalText() ([]byte, error) { return []byte(id.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (id *VarID) UnmarshalText(b []byte) error {
	v, ok := Lookup(string(b))
	if !ok {
		return fmt.Errorf("variable %.60q: there is no such variable", b)
	}
	*id = v
	return nil
}

// Lookup finds a variable by its name.
func Lookup(name string) (VarID, bool) {
	for i := range varTable {
		if varTable[i].Name == name && i != 0 {
			return VarID(i), true
		}
	}
	return 0, false
}

// Vars returns all variables, in the order of the documentation.
func Vars() []VarID {
	out := make([]VarID, 0, len(varTable)-1)
	for i := 1; i < len(varTable); i++ {
		out = append(out, VarID(i))
	}
	return out
}

// VarsMarkdown returns the tables of docs/reflexes/variables.md, one for each scope.
func VarsMarkdown() string {
	var b strings.Builder
	for s := ScopeHost; s <= ScopeSense; s++ {
		fmt.Fprintf(&b, "\n### Of %s\n\n", scopeTitles[s])
		b.WriteString("| variable | type | kind | known for | meaning |\n|---|---|---|---|---|\n")
		for _, id := range Vars() {
			if v := id.Info(); v.Scope == s {
				fmt.Fprintf(&b, "| `%s` | %s | %s | %s | %s |\n", v.Name, v.Type, v.Kind(), maxAgeText(v), v.Doc)
			}
		}
	}
	return b.String()
}

func maxAgeText(v *Var) string {
	if v.MaxAge == 0 {
		return "–"
	}
	return v.MaxAge.String()
}

var scopeTitles = [...]string{
	ScopeHost: "this host", ScopeApp: "an app on this host", ScopeCopy: "a copy", ScopeLink: "a network link",
	ScopeDisk: "a mounted file system", ScopeUnit: "a systemd unit", ScopePeer: "another host", ScopeSense: "a sense of your own",
}
