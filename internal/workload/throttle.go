package workload

import "context"

// Throttle is a temporary limit on a running copy. It never allows more than the copy's
// Spec does.
type Throttle struct {
	CPU    float64 // CPU limit in cores; 0 keeps the limit of the copy's Spec
	Memory int64   // bytes above which the copy is slowed down, not killed; 0: no such threshold
}

// Throttler is a Driver that can throttle running copies.
type Throttler interface {
	// Throttle limits all processes of a copy; the zero Throttle lifts the limits. The limits survive restarts by the copy's
	// service manager, but may be lost when the copy is started with another Spec or by a later agent. Throttle may overlap
	// with any other call. It fails for an unknown copy.
	Throttle(ctx context.Context, id CopyID, t Throttle) error
	// CanThrottle returns an error if this host cannot apply t.
	CanThrottle(t Throttle) error
}
