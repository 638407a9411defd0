package events

import (
	"bytes"
	"log/slog"
	"path/filepath"

	"github.com/ganglion-mesh/ganglion/internal/durable"
)

const (
	ledgerName   = "delivery.json"
	ledgerFormat = 1
)

// ledger lists the events behind the publisher's cursor that are still owed to a server.
type ledger struct {
	// Taken is the seq up to which each of the mesh's own servers has got all events.
	Taken map[string]uint64 `json:"taken"`
	// Floor stands in for the servers that Taken lacks.
	Floor uint64 `json:"floor"`
	// Held has the first unsent event of each subject that a server of the user has refused.
	Held map[string]uint64 `json:"held"`

	path    string
	saved   []byte // the content of the file
	failing bool   // the last write failed, and the publisher has logged it
}

// openLedger reads the ledger of a ring's directory. Without one, nothing up to cursor is owed.
func openLedger(dir string, cursor uint64, log *slog.Logger) *ledger {
	path := filepath.Join(dir, ledgerName)
	l := ledger{Floor: cursor}
	const then = "events that a cut or a refusal has kept from NATS are not sent again"
	if err := durable.ReadOrSetAside(path, ledgerFormat, &l, log, then); err != nil {
		log.Warn("events: "+then, "err", err)
	}
	l.path, l.Floor = path, min(l.Floor, cursor)
	if l.Taken == nil {
		l.Taken = map[string]uint64{}
	}
	if l.Held == nil {
		l.Held = map[string]uint64{}
	}
	return &l
}

func (l *ledger) taken(server string) uint64 {
	if seq, ok := l.Taken[server]; ok {
		return seq
	}
	return l.Floor
}

// save writes the ledger if it has changed. Only held events are worth an fsync, because
// receipts come with every burst of events.
func (l *ledger) save() error {
	b, err := durable.Marshal(ledgerFormat, l)
	if err != nil || bytes.Equal(b, l.saved) {
		return err
	}
	write := durable.Swap
	if len(l.Held) > 0 {
		write = durable.Replace
	}
	if err = write(l.path, b, 0o600); err == nil {
		l.saved = b
	}
	return err
}
