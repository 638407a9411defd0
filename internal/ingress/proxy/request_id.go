package proxy

import (
	"math/rand/v2"
	"net/http"
	"strings"
)

const (
	requestIDHeader = "X-Request-Id"
	maxRequestID    = 64 // bytes of an id that a trusted proxy sends

	// idLetters has no digits and no vowels, so that a search for a status or a word matches no id by chance.
	idLetters = "bcdfghjkmnpqrstv"
	idLength  = 20 // 80 random bits
)

// requestID returns the id that a trusted proxy has given the request, if it is short and plain, and otherwise a new one.
func (p remotePeer) requestID(r *http.Request) string {
	if p.trusted {
		if ids := r.Header[requestIDHeader]; len(ids) == 1 && isPlainID(ids[0]) {
			return ids[0]
		}
	}

	var id [idLength]byte
	var random uint64
	for i := range id {
		if i%16 == 0 {
			random = rand.Uint64()
		}
		id[i], random = idLetters[random%16], random/16
	}
	return string(id[:])
}

// isPlainID reports whether an id is safe in a line of a log, and as the argument of a command.
func isPlainID(id string) bool {
	return id != "" && len(id) <= maxRequestID && id[0] != '-' && !strings.ContainsFunc(id, notBase64URL)
}
