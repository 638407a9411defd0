package api

import (
	"maps"
	"slices"
)

// Traffic counts the requests that the ingress of one host has answered for a version of an app.
// The counts may begin again at 0 when the ingress restarts.
type Traffic struct {
	App     string         `json:"app"`
	Version string         `json:"version,omitempty"` // the app's version; empty for requests that were sent to no copy
	Codes   map[int]uint64 `json:"codes"`             // number of requests by HTTP status code
	// Durations is a histogram without its last, unbounded bucket.
	Durations []Bucket `json:"durations,omitempty"`
	Timed     uint64   `json:"timed"`   // total number of requests in the Durations histogram
	Seconds   float64  `json:"seconds"` // sum of the durations of the requests in the histogram

	Abandoned uint64 `json:"abandoned,omitempty"` // requests whose client left after a second or more without an answer
	Hanging   uint64 `json:"hanging,omitempty"`   // open requests that have been waiting for at least a minute
	Open      uint64 `json:"open,omitempty"`      // requests in progress, not yet in Codes; set only in the entry without a Version

	// Stray counts the 5xx answers for a single URL that has never worked, such as one that a crawler found.
	Stray uint64 `json:"stray,omitempty"`

	// FailedByClient counts the 5xx answers and abandoned requests for each of 64 groups of clients. It is not part of the
	// API's answers. Plus passes it through unchanged.
	FailedByClient map[uint8]uint64 `json:"-"`

	// Copies counts the requests to each copy, by copy number. The functions Plus and TrafficSince pass it through
	// unchanged.
	Copies map[int]CopyTraffic `json:"copies,omitempty"`
}

// CopyTraffic counts the requests that an ingress has sent to one copy.
type CopyTraffic struct {
	Requests uint64 `json:"requests"`
	// Failed counts 5xx responses and requests that the client abandoned. It also counts requests that went elsewhere
	// because the ingress had ejected this copy.
	Failed  uint64 `json:"failed"`
	Outlier bool   `json:"outlier,omitempty"` // the ingress has ejected the copy for its failures, and sends it no requests

	Ejections uint64 `json:"ejections,omitempty"` // how often the ingress has ejected the copy
	Hung      bool   `json:"hung,omitempty"`      // the last ejection was for missing answers, and not for errors
}

// Bucket counts the requests that took at most LE seconds.
type Bucket struct {
	LE    float64 `json:"le"`
	Count uint64  `json:"count"`
}

// Requests returns the number of all requests.
func (t Traffic) Requests() (n uint64) {
	for _, count := range t.Codes {
		n += count
	}
	return n
}

// Class returns the number of requests whose status code begins with digit, such as 5 for 5xx.
func (t Traffic) Class(digit int) (n uint64) {
	for code, count := range t.Codes {
		if code/100 == digit {
			n += count
		}
	}
	return n
}

// Errors returns the number of requests with status 5xx.
func (t Traffic) Errors() uint64 { return t.Class(5) }

// Quantile estimates the duration in seconds within which a share q of the requests ended, as
// Prometheus does. It returns false if there were none.
func (t Traffic) Quantile(q float64) (seconds float64, ok bool) {
	if t.Timed == 0 || len(t.Durations) == 0 {
		return 0, false
	}
	rank, below := q*float64(t.Timed), Bucket{}
	for _, b := range t.Durations {
		if b.Count > below.Count && float64(b.Count) >= rank {
			return below.LE + (b.LE-below.LE)*(rank-float64(below.Count))/float64(b.Count-below.Count), true
		}
		below = b
	}
	return below.LE, true
}

// Plus returns t with the counts of o added. If the two histograms have different buckets, it keeps that of t.
func (t Traffic) Plus(o Traffic) Traffic {
	codes := make(map[int]uint64, len(t.Codes))
	maps.Copy(codes, t.Codes)
	for code, n := range o.Codes {
		codes[code] += n
	}
	t.Abandoned, t.Hanging, t.Open = t.Abandoned+o.Abandoned, t.Hanging+o.Hanging, t.Open+o.Open
	t.Stray += o.Stray

	switch t.Codes = codes; {
	case t.Durations == nil:
		t.Durations, t.Timed, t.Seconds = o.Durations, o.Timed, o.Seconds
	case slices.EqualFunc(t.Durations, o.Durations, func(a, b Bucket) bool { return a.LE == b.LE }):
		t.Durations, t.Timed, t.Seconds = slices.Clone(t.Durations), t.Timed+o.Timed, t.Seconds+o.Seconds
		for i, b := range o.Durations {
			t.Durations[i].Count += b.Count
		}
	}
	return t
}

// since returns the requests counted after the earlier reading before. If any count has fallen, the ingress has
// restarted, and since returns all of t.
func (t Traffic) since(before Traffic) Traffic {
	d := t
	d.Codes, d.Durations, d.Timed, d.Seconds = maps.Clone(t.Codes), slices.Clone(t.Durations), t.Timed-before.Timed, t.Seconds-before.Seconds
	d.Abandoned, d.Stray, d.FailedByClient = t.Abandoned-before.Abandoned, t.Stray-before.Stray, maps.Clone(t.FailedByClient)
	if t.Timed < before.Timed || t.Abandoned < before.Abandoned || t.Stray < before.Stray {
		return t
	}

	for code, n := range before.Codes {
		if d.Codes[code] < n {
			return t
		} else if n > 0 {
			d.Codes[code] -= n
		}
	}
	for i, b := range before.Durations {
		if i >= len(d.Durations) || d.Durations[i].LE != b.LE || d.Durations[i].Count < b.Count {
			return t
		}
		d.Durations[i].Count -= b.Count
	}
	for group, n := range before.FailedByClient {
		if d.FailedByClient[group] < n {
			return t
		} else if n > 0 {
			d.FailedByClient[group] -= n
		}
	}
	return d
}

// TrafficSince returns the requests that one host counted between two readings. The result has one entry for each entry of
// the later reading.
func TrafficSince(before, now []Traffic) []Traffic {
	earlier := make(map[[2]string]Traffic, len(before))
	for _, t := range before {
		earlier[[2]string{t.App, t.Version}] = t
	}
	out := make([]Traffic, len(now))
	for i, t := range now {
		out[i] = t.since(earlier[[2]string{t.App, t.Version}])
	}
	return out
}
