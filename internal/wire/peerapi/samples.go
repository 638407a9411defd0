package peerapi

import (
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
)

// SampleRequest is the body of POST /v1/local/samples.
type SampleRequest struct {
	// Reads lists the values to measure. A host can measure senses, CPU, memory, app metrics and ingress requests.
	// It ignores entries of any other kind.
	Reads []intent.Read `json:"reads"`
	// KeepMS is how long the host keeps the requested senses running after this request.
	KeepMS int64 `json:"keep_ms,omitempty"`
}

// Samples holds the values that a host has measured for a SampleRequest.
type Samples struct {
	Host   string                 `json:"host,omitempty"`
	Copies map[string]CopySamples `json:"copies,omitempty"` // the ready copies of the named apps, by id, as in "queue/0"
	Senses map[string]SenseSample `json:"senses,omitempty"` // readings by sense name; senses that have no reading yet are left out

	Traffic       []api.Traffic `json:"traffic,omitempty"`        // the ingress's request counts for the requested apps
	TrafficFailed string        `json:"traffic_failed,omitempty"` // why the ingress could not be read
}

// CopySamples holds the values that a host has measured for one copy.
type CopySamples struct {
	Since   time.Time                  `json:"since,omitzero"`    // when its process started
	Usage   *api.CopyUsage             `json:"usage,omitempty"`   // CPU and memory use; nil if not requested or not measurable
	Metrics map[string][]intent.Sample `json:"metrics,omitempty"` // samples by metric name; a metric that the copy does not export is left out
	Failed  map[string]string          `json:"failed,omitempty"`  // why a metric could not be read, by name
}

// SenseSample is the reading of a user-defined sense on one host.
type SenseSample struct {
	Value  float64 `json:"value,omitempty"`
	Text   string  `json:"text,omitempty"`   // output that is not a number
	Failed string  `json:"failed,omitempty"` // why the sense could not be read
}
