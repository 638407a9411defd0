package eventlog

import (
	"bytes"
	"log/slog"
	"path/filepath"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
)

const (
	ledgerFileName = "delivery.json"
	ledgerFormat   = 1
)

// deliveryLedger tracks the events that must be sent again. The publish cursor advances even if some NATS server has missed
// or refused an event, and this file remembers where those gaps begin.
type deliveryLedger struct {
	// Taken is the seq up to which each embedded NATS server has received all events, by server name.
	Taken map[string]uint64 `json:"taken"`
	// Floor is the default for servers that the map above does not list. They are assumed to have all events up to this seq.
	Floor uint64 `json:"floor"`
	// Held is the seq of the first unsent event for each subject that an external NATS server has refused.
	Held map[string]uint64 `json:"held"`

	path         string
	saved        []byte // the content of the file
	writeFailing bool   // the last write failed, and the publisher has logged it
}

// openLedger reads the ledger from the ring's directory. Without a file, all events up to cursor count as delivered.
func openLedger(dir string, cursor uint64, log *slog.Logger) *deliveryLedger {
	path := filepath.Join(dir, ledgerFileName)
	l := deliveryLedger{Floor: cursor}
	const consequence = "events that a cut or a refusal has kept from NATS are not sent again"
	if err := durable.ReadOrQuarantine(path, ledgerFormat, &l, log, consequence); err != nil {
		log.Warn("events: "+consequence, "err", err)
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

func (l *deliveryLedger) receivedUpTo(server string) uint64 {
	if seq, ok := l.Taken[server]; ok {
		return seq
	}
	return l.Floor
}

// save writes the delivery state to disk if it has changed. That happens after every burst of events, which is too often for
// an fsync. So it fsyncs only while the file lists refused events that still have to be sent.
func (l *deliveryLedger) save() error {
	b, err := durable.Marshal(ledgerFormat, l)
	if err != nil || bytes.Equal(b, l.saved) {
		return err
	}
	write := durable.ReplaceNoSync
	if len(l.Held) > 0 {
		write = durable.Replace
	}
	if err = write(l.path, b, 0o600); err == nil {
		l.saved = b
	}
	return err
}
