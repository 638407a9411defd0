package errorrate

import (
	"strconv"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
)

// ejectionLog turns the ejections in a series of readings of the ingress's counts into events.
type ejectionLog struct {
	record func(eventlog.Draft) events.Event

	counted map[topology.CopyKey]uint64 // the ejections of each copy in the last reading; nil before the first
	open    map[topology.CopyKey]string // the id of the event of each ejection that has not ended
}

// recordChanges records an event for each ejection that has begun or ended since the last reading.
func (l *ejectionLog) recordChanges(reading []api.Traffic) {
	copies := map[topology.CopyKey]api.CopyTraffic{} // summed over the versions
	for _, t := range reading {
		for n, counts := range t.Copies {
			if key := (topology.CopyKey{App: t.App, N: n}); counts.Ejections > 0 {
				sum := copies[key]
				copies[key] = api.CopyTraffic{Ejections: sum.Ejections + counts.Ejections, Outlier: sum.Outlier || counts.Outlier, Hung: counts.Hung}
			}
		}
	}
	if l.open == nil {
		l.open = map[topology.CopyKey]string{}
	}

	counted := map[topology.CopyKey]uint64{}
	for key, counts := range copies {
		counted[key] = counts.Ejections
		if _, open := l.open[key]; !open && (counts.Outlier || l.counted != nil && counts.Ejections > l.counted[key]) {
			l.open[key] = l.record(eventlog.New(subjectOf(key), ejectionEvent(counts.Hung))).ID
		}
	}
	l.counted = counted

	for key, cause := range l.open {
		if !copies[key].Outlier {
			l.record(eventlog.New(subjectOf(key), events.AppUndiverted{}).With(cause, 0))
			delete(l.open, key)
		}
	}
}

func ejectionEvent(hung bool) events.AppDiverted {
	if hung {
		return events.AppDiverted{Cause: events.DivertedForSilence, Reason: "it answers no request of this host's ingress, and other copies do"}
	}
	return events.AppDiverted{Cause: events.DivertedForErrors, Reason: "it answers this host's ingress with status 5xx, and other copies work"}
}

func subjectOf(key topology.CopyKey) string { return eventlog.AppSubject(key.App, strconv.Itoa(key.N)) }
