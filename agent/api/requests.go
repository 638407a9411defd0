package api

import (
	"cmp"
	"slices"
	"time"
)

// How many requests GET /v1/requests returns: by default, and at most.
const (
	DefaultRequests = 1000
	MaxRequests     = 10_000
)

// IngressRequest is an element of GET /v1/requests. It describes one request to a route of an app.
type IngressRequest struct {
	ID      string    `json:"id"`      // the header X-Request-Id
	Time    time.Time `json:"time"`    // when the request arrived
	Seconds float64   `json:"seconds"` // until the answer ended; for a WebSocket or an event stream, until it began
	Host    string    `json:"host"`    // the host whose ingress took the request
	App     string    `json:"app"`
	Method  string    `json:"method"`
	Path    string    `json:"path"` // escaped as in a URL, shortened to 200 bytes, and without the query
	// Status is the HTTP status. It is 499 if the client left before the answer, and 502 if the copy broke its answer off.
	Status     int    `json:"status"`
	GRPCStatus int    `json:"grpc_status,omitempty"` // the status of a gRPC call that has failed with HTTP status 200
	Copy       string `json:"copy,omitempty"`        // the last copy that the ingress tried, such as "web/2"
	Version    string `json:"version,omitempty"`     // the version of that copy
}

// LastRequests sorts list by time, and returns its last n requests.
func LastRequests(list []IngressRequest, n int) []IngressRequest {
	slices.SortStableFunc(list, func(a, b IngressRequest) int { return cmp.Or(a.Time.Compare(b.Time), cmp.Compare(a.Host, b.Host)) })
	return list[max(len(list)-n, 0):]
}
