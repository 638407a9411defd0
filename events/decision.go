package events

import (
	"encoding/binary"
	"hash/fnv"
	"time"

	"github.com/oklog/ulid/v2"
)

// DecisionID returns the ID of the event for the nth decision of a command in the Raft log. It depends only on its
// arguments, so every leader that emits the event gives it the same ID. atMS is when the command was proposed, in Unix
// milliseconds, and index is the command's log index.
func DecisionID(atMS int64, mesh string, era, index uint64, nth int) string {
	sum := fnv.New32a()
	sum.Write([]byte(mesh)) // never fails
	sum.Write(binary.BigEndian.AppendUint64(nil, era))
	entropy := binary.BigEndian.AppendUint64(nil, index)[2:] // the low 48 bits of the index
	entropy = binary.BigEndian.AppendUint16(entropy, uint16(nth))
	entropy = append(entropy, sum.Sum(nil)[:2]...)
	var id ulid.ULID
	_ = id.SetTime(min(uint64(max(0, atMS)), ulid.MaxTime())) // cannot fail: the time is clamped
	_ = id.SetEntropy(entropy)                                // cannot fail: entropy has ten bytes
	return id.String()
}

// ActID returns the ID that the event of a reflex's action will have, so that other events
// can name it as their cause before the action ends. host is the identity of the acting
// host, and act the action's number there.
func ActID(began time.Time, host string, act uint64) string {
	return DecisionID(began.UnixMilli(), host, 0, act, 0)
}
