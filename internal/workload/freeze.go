package workload

import "context"

// Freezer is an optional interface of a Driver whose service manager restarts copies (Spec.SelfHeal). It lets a hard
// freeze (ganglion freeze) turn those restarts off. Freeze may be called from any goroutine.
type Freezer interface {
	// Freeze disables the service manager's restarts for the apps for which the callback returns true, and enables them for
	// all others. This applies to running copies when Freeze returns, and to later copies from their start. The callback may
	// be called from any goroutine and must not block. Call Freeze after Adopt, and again whenever the callback's answers
	// change.
	Freeze(ctx context.Context, held func(app string) bool) error
}

// Freezable is an optional interface of a Handle, for a singleton whose helper process restarts it without asking the agent.
// It lets `ganglion freeze --hard` suspend those restarts.
type Freezable interface {
	// Freeze turns the automatic restarts by the copy's helper process off (true) or back on (false). While they are off,
	// only the agent restarts the copy. Freeze returns once the helper has confirmed the change, or ctx ends.
	Freeze(ctx context.Context, hold bool) error
}
