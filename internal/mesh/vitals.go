package mesh

import (
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/gossip"
)

// VitalsOf returns the resource gauges of a host, as this host knows them from gossip. AgeMS is -1 if it knows none.
func VitalsOf(pool *gossip.Pool, host string) api.Vitals {
	v, age, ok := pool.Vitals(host)
	if !ok {
		return api.Vitals{AgeMS: -1}
	}
	known := func(f float64) float64 { return max(f, 0) }
	return api.Vitals{
		CPU: known(v.CPU), Memory: known(v.Memory), Disk: known(v.Disk), Pressure: known(v.Pressure),
		AgeMS: age.Milliseconds(),
	}
}

// FresherVitals returns the newer of a host's gossiped and reported vitals. age is the age of the report. Only the hosts
// of a large mesh report vitals.
func FresherVitals(gossiped, reported api.Vitals, age time.Duration) api.Vitals {
	if reported != (api.Vitals{}) && reported.AgeMS >= 0 {
		if reported.AgeMS += age.Milliseconds(); reported.AgeMS < gossiped.AgeMS || gossiped.AgeMS < 0 {
			return reported
		}
	}
	return gossiped
}
