package workload

// A one-off is a command of a user that runs once in the setting of a copy, its owner. A driver runs
// it as a copy with a number of its own, and with Spec.Streams. It works in the owner's directory.
// Everything else is its own, and Purge removes only that.
const (
	oneOffStep = 1_000_000 // above the number of every copy
	// MaxOneOffs is how many one-offs a copy may have at once.
	MaxOneOffs = 32
)

// OneOff returns the id of a one-off of the copy. nth is from 1 to MaxOneOffs.
func (id CopyID) OneOff(nth int) CopyID { return CopyID{App: id.App, N: id.N + nth*oneOffStep} }

// IsOneOff reports whether id names a one-off.
func (id CopyID) IsOneOff() bool { return id.N >= oneOffStep }

// Owner returns the copy whose directory id uses: id itself, unless it names a one-off.
func (id CopyID) Owner() CopyID { return CopyID{App: id.App, N: id.N % oneOffStep} }
