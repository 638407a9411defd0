package overview

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

// Host is one host of an Overview.
type Host struct {
	Name   string         `json:"name"`
	Addr   string         `json:"addr"`
	State  string         `json:"state"` // alive, suspect, lost, left, draining or drained
	Level  troubles.Level `json:"level"`
	Role   string         `json:"role"` // leader, voter or agent; empty: not known
	Labels []string       `json:"labels"`
	Note   string         `json:"note,omitempty"`
	CPU    Gauge          `json:"cpu"`
	Memory Gauge          `json:"memory"`
	Disk   Gauge          `json:"disk"`
	Copies []HostCopy     `json:"copies"`
}

// Gauge is a usage in percent, now and over the last hour.
type Gauge struct {
	Now  int   `json:"now"`            // current usage in percent, or Unknown
	Hour []int `json:"hour,omitempty"` // one value a minute, the oldest first, up to now; Unknown where none was recorded
}

// Unknown stands for a value of a Gauge that was not measured.
const Unknown = -1

// HostCopy is a copy that a Host runs.
type HostCopy struct {
	ID   string        `json:"id"`
	Mark CopyCondition `json:"mark"`
}

func buildHosts(in Input, v troubles.Verdict, now time.Time) []Host {
	copies := map[string][]HostCopy{}
	for _, st := range in.Apps {
		for _, cs := range st.Copies {
			if st.Want > 0 || !troubles.IsJob(st) { // leave out the finished runs of jobs
				copies[cs.Host] = append(copies[cs.Host], HostCopy{cs.ID, newCopy(cs).Mark})
			}
		}
	}

	out := make([]Host, 0, len(in.Hosts))
	for _, from := range in.Hosts {
		h := Host{Name: from.Name, Addr: from.Addr, Role: from.Role, Note: from.Note, Labels: []string{}, Copies: append([]HostCopy{}, copies[from.Name]...)}
		h.State, h.Level = hostState(from), v.WorstSeverityOfHost(from.Name)
		for key, value := range from.Labels {
			h.Labels = append(h.Labels, key+"="+value)
		}
		slices.Sort(h.Labels)

		gauges := in.History.gauges(from.Name, now)
		for i, share := range []float64{from.Vitals.CPU, from.Vitals.Memory, from.Vitals.Disk} {
			if gauges[i].Now = Unknown; from.Vitals.AgeMS >= 0 && from.Status != hostFailed {
				gauges[i].Now = percent(share)
			}
		}
		h.CPU, h.Memory, h.Disk = gauges[0], gauges[1], gauges[2]
		out = append(out, h)
	}
	slices.SortStableFunc(out, func(a, b Host) int { return cmp.Or(a.Level.Compare(b.Level), phrase.CompareNames(a.Name, b.Name)) })
	return out
}

// The values of api.Host.Status that matter here.
const (
	hostAlive   = "alive"
	hostSuspect = "suspect"
	hostFailed  = "failed"
)

func hostState(h api.Host) string {
	switch {
	case h.Status == hostFailed:
		return "lost"
	case h.Status == hostAlive && (h.Drain == topology.DrainDraining || h.Drain == topology.DrainDrained):
		return string(h.Drain)
	}
	return h.Status
}

func percent(share float64) int { return int(math.Round(100 * min(max(share, 0), 1))) }
