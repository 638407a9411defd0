package events

import (
	"encoding/json"
	"fmt"
	"math"
	"strconv"
)

// CloudEvents integers have 32 bits, and the CloudEvents Go SDK refuses an event with a larger one. So the attributes
// revision and seq are left out when they exceed that range, and the string attributes fullrevision and fullseq always hold
// the values. Releases that predate the string attributes read only the numbers.

// plainEvent is an Event without its methods.
type plainEvent Event

// eventJSON is the encoded form of an Event. Its fields shadow those of plainEvent.
type eventJSON struct {
	plainEvent
	Revision     *uint64 `json:"revision,omitempty"`
	Seq          *uint64 `json:"seq,omitempty"`
	FullRevision string  `json:"fullrevision"`
	FullSeq      string  `json:"fullseq"`
}

// MarshalJSON implements json.Marshaler.
func (e Event) MarshalJSON() ([]byte, error) {
	out := eventJSON{plainEvent: plainEvent(e), FullRevision: strconv.FormatUint(e.Revision, 10), FullSeq: strconv.FormatUint(e.Seq, 10)}
	out.Dropped = min(e.Dropped, math.MaxInt32)
	if e.Revision <= math.MaxInt32 {
		out.Revision = &e.Revision
	}
	if e.Seq <= math.MaxInt32 {
		out.Seq = &e.Seq
	}
	return json.Marshal(out)
}

// UnmarshalJSON implements json.Unmarshaler.
func (e *Event) UnmarshalJSON(b []byte) error {
	var in eventJSON
	if err := json.Unmarshal(b, &in); err != nil {
		return err
	}

	out := Event(in.plainEvent)
	for _, n := range []struct {
		to     *uint64
		number *uint64
		full   string
	}{{&out.Revision, in.Revision, in.FullRevision}, {&out.Seq, in.Seq, in.FullSeq}} {
		switch {
		case n.number != nil:
			*n.to = *n.number
		case n.full != "":
			v, err := strconv.ParseUint(n.full, 10, 64)
			if err != nil {
				return fmt.Errorf("attribute %.40q is not a number: %w", n.full, err)
			}
			*n.to = v
		}
	}

	*e = out
	return nil
}
