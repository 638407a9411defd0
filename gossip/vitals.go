package gossip

import "time"

// Unmeasured is the value of a gauge that the host could not read.
const Unmeasured = -1

// Vitals is a host's report of its own health. Gauges run from 0 to 1 in steps of 1/254,
// or are Unmeasured.
type Vitals struct {
	// Epoch and Seq order the vitals of one host. The pool sets them and ignores the caller's
	// values. The epoch rises when a host restarts and finds that the mesh remembers newer
	// vitals of it.
	Epoch, Seq uint32

	// Bits holds state flags, whose meaning the caller defines. A change of Bits is broadcast before refreshes of
	// gauges, and wakes the callers that wait on Pool.Changed.
	Bits uint32

	CPU, Memory, Disk, Pressure float64

	// Detail is a hash of the host's detailed measurements, which callers fetch from the host itself.
	Detail uint64
}

// Freshness classifies vitals by age.
type Freshness string

// The values of Freshness. The age limits are multiples of RefreshInterval.
const (
	Fresh   Freshness = "fresh"   // at most 3 times RefreshInterval old
	Stale   Freshness = "stale"   // at most 6 times RefreshInterval old
	Unknown Freshness = "unknown" // older than Stale allows, never received, or from a host that is not alive
)

func freshness(age, interval time.Duration) Freshness {
	switch {
	case age <= 3*interval:
		return Fresh
	case age <= 6*interval:
		return Stale
	}
	return Unknown
}

// SampleInterval is how often a host measures its own vitals.
const SampleInterval = 5 * time.Second

// RefreshInterval returns how often each host gossips its resource usage in a mesh of n hosts. It is 5 s for up to 100
// hosts, and then grows to at most 5 minutes. This holds the whole mesh at 20 updates a second, few enough to piggyback on
// liveness probes.
func RefreshInterval(n int) time.Duration {
	return min(max(SampleInterval, time.Duration(n)*time.Second/20), 5*time.Minute)
}

const (
	gaugeTop        = 254
	gaugeUnmeasured = 255
)

func quantise(v float64) uint8 {
	switch {
	case v >= 1:
		return gaugeTop
	case v >= 0:
		return uint8(v*gaugeTop + 0.5)
	}
	return gaugeUnmeasured // negative, or not a number
}

func unquantise(q uint8) float64 {
	if q == gaugeUnmeasured {
		return Unmeasured
	}
	return float64(q) / gaugeTop
}

func (v Vitals) toWireRecord(hostID uint64) vitalsRecord {
	return vitalsRecord{
		host: hostID, epoch: v.Epoch, seq: v.Seq, bits: v.Bits, detail: v.Detail,
		gauges: [4]uint8{quantise(v.CPU), quantise(v.Memory), quantise(v.Disk), quantise(v.Pressure)},
	}
}

func (r vitalsRecord) vitals() Vitals {
	return Vitals{
		Epoch: r.epoch, Seq: r.seq, Bits: r.bits, Detail: r.detail,
		CPU: unquantise(r.gauges[0]), Memory: unquantise(r.gauges[1]),
		Disk: unquantise(r.gauges[2]), Pressure: unquantise(r.gauges[3]),
	}
}
