package wire

import (
	"encoding/json"
	"net/http"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

// HeaderLeaderless marks an answer that was given without a leader. Its value is a Leaderless, as JSON.
const HeaderLeaderless = "Ganglion-Leaderless"

// MarkLeaderless sets HeaderLeaderless in h to l.
func MarkLeaderless(l api.Leaderless, h http.Header) {
	text, _ := json.Marshal(l) // cannot fail: the struct holds only plain values
	h.Set(HeaderLeaderless, string(text))
}

// LeaderlessIn decodes HeaderLeaderless. It returns nil if the header is absent, because the leader gave the answer.
func LeaderlessIn(h http.Header) *api.Leaderless {
	text := h.Get(HeaderLeaderless)
	if text == "" {
		return nil
	}
	l := &api.Leaderless{}
	_ = json.Unmarshal([]byte(text), l) // even an unreadable header means that no leader answered
	return l
}

// Limits on what the API reads.
const (
	MaxBody   = 1 << 20 // bytes of a request body
	MaxReport = 4 << 20 // bytes of a host's report
)

// Headers of the API.
const (
	HeaderHops    = "Ganglion-Hops"    // how often a request was forwarded
	HeaderCaller  = "Ganglion-Caller"  // the original caller of a forwarded request
	HeaderUser    = "Ganglion-User"    // the user of the local socket who sent a forwarded request
	HeaderDenied  = "Ganglion-Denied"  // trailer: why the caller lost its rights during the answer
	HeaderHost    = "Ganglion-Host"    // the host that answered
	HeaderRequest = "Ganglion-Request" // idempotency key of a write
	HeaderMissing = "Ganglion-Missing" // a host whose part of the answer is missing; may repeat
	HeaderSeq     = "Ganglion-Seq"     // sequence number after which a stream of one host's events begins
	HeaderApps    = "Ganglion-Apps"    // for how many apps an answer has logs; an agent of 0.6 ignores ?also=
	HeaderCursor  = "Ganglion-Cursor"  // the cursor of a status answer, for ?after= of the next request
)
