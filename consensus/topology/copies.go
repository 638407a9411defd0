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

// CopyState is the lifecycle state of a copy, as users see it.
type CopyState string

// The states of a copy.
const (
	CopyPending  CopyState = "pending"
	CopyFetching CopyState = "fetching"
	CopyStarting CopyState = "starting"
	CopyRunning  CopyState = "running"
	CopyBackoff  CopyState = "backoff"
	CopyStopping CopyState = "stopping"
	CopyStopped  CopyState = "stopped"
	CopyFailed   CopyState = "failed"
	CopyLost     CopyState = "lost"
)

// Unfit is a host on which a replacement or a moved copy failed.
type Unfit struct {
	Host    string `json:"host"`
	Version string `json:"version"`
	Index   uint64 `json:"index"`
	Why     string `json:"why,omitempty"` // the cause, if a move or a drain had brought the copy there
}
