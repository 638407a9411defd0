package failover

import (
	"net/http"
	"path"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// isHostSpecific reports whether a request reads or changes the very host that receives it, so that it must not fail over
// to another.
func isHostSpecific(req *http.Request) bool {
	switch req.URL.Path {
	case "/v1/local/hosts", "/v1/local/freeze": // these local routes describe the whole mesh, so any host can answer them
		return false
	case "/v1/init", "/v1/join", "/v1/leave":
		return true
	}
	return strings.HasPrefix(req.URL.Path, "/v1/local/")
}

// IsAlwaysSafeToResend reports whether a request changes no declaration or data, so that it may be sent any number of times.
func IsAlwaysSafeToResend(req *http.Request) bool {
	if req.Method != http.MethodPost {
		return req.Method == http.MethodGet || req.Method == http.MethodHead
	}
	patterns := []string{"/v1/plan", "/v1/live-plan", "/v1/measure", "/v1/live/*/runs/*/replay", "/v1/artifacts/*/spread", "/v1/images/*/check"}
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		matches, _ := path.Match(pattern, req.URL.Path) // the patterns are valid
		return matches
	})
}

// isRepeatable reports whether a request can be sent again although a host may have carried it out. The leader's log drops
// a write whose idempotency key it has seen, but some routes act outside of that log, or ignore the key.
func isRepeatable(req *http.Request) bool {
	ignoresKey := isHostSpecific(req) || strings.HasPrefix(req.URL.Path, "/v1/one-offs/") ||
		slices.Contains([]string{"/v1/freeze", "/v1/thaw", "/v1/tokens", "/v1/mesh", "/v1/recover"}, req.URL.Path)
	return IsAlwaysSafeToResend(req) || req.Header.Get(wire.HeaderRequest) != "" && !ignoresKey
}

// streamsBody reports whether the body of a request can be read only once.
func streamsBody(req *http.Request) bool {
	return req.Body != nil && req.Body != http.NoBody && req.GetBody == nil
}

// isFollowStream reports whether the response to a request is an endless stream, which the caller resumes itself.
func isFollowStream(req *http.Request) bool { return req.URL.Query().Get("follow") == "true" }
