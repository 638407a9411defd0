package topology

import (
	"fmt"
	"strconv"
	"strings"
)

// CopyKey names a copy.
type CopyKey struct {
	App string `json:"app"`
	N   int    `json:"n"`
}

// Drain is the drain state of a host.
type Drain string

// The drain states. A draining host becomes drained when nothing is placed on
// it.
const (
	DrainNone     Drain = "none"
	DrainDraining Drain = "draining"
	DrainDrained  Drain = "drained"
)

// String returns the name as users see it: "web/2".
func (k CopyKey) String() string { return k.App + "/" + strconv.Itoa(k.N) }

// MarshalText implements encoding.TextMarshaler. (CBOR keeps the fields.)
func (k CopyKey) MarshalText() ([]byte, error) { return []byte(k.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (k *CopyKey) UnmarshalText(text []byte) error {
	app, num, ok := strings.Cut(string(text), "/")
	n, err := strconv.Atoi(num)
	if !ok || err != nil || app == "" || n < 0 {
		return fmt.Errorf("read copy %q: want APP/NUMBER", text)
	}
	*k = CopyKey{App: app, N: n}
	return nil
}

// Move is a copy that goes from one host to another.
type Move struct {
	Copy   CopyKey `json:"copy"`
	From   string  `json:"from"`
	To     string  `json:"to"`
	Reason string  `json:"reason"`
	// As is the copy's new name, if a replacement takes over.
	As *CopyKey `json:"as,omitempty"`
	// Cause is the leader's event that led to the move, if any. It is used only in events.
	Cause string `json:"cause,omitempty"`
}

// Unplaced describes a copy that has no host, or that should leave its host and cannot. Reason explains why no host
// takes it.
type Unplaced struct {
	Copy   CopyKey `json:"copy"`
	Reason string  `json:"reason"`
}
