package eventlog

import (
	"encoding/binary"
	"hash/fnv"
	"time"

	"github.com/oklog/ulid/v2"
)

// DecisionID returns a deterministic ID for an event that comes from a Raft command. If a new leader publishes the event
// again, it gets the same ID. The arguments are the command's proposal time in Unix milliseconds, the mesh, the mesh's
// restore counter, the command's log index, and the event's position among those of the command.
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

// ActID predicts the ID of the event that will report an automatic action. Other events can then cite it as their cause
// while the action is still running. The arguments are the action's start time, the identity of the host, and the action's
// sequence number on that host.
func ActID(began time.Time, host string, act uint64) string {
	return DecisionID(began.UnixMilli(), host, 0, act, 0)
}
