package workload

// A one-off is a user's command that runs once with the settings of a copy, its owner. A driver runs it as a copy with
// a number of its own, and with Spec.Streams. It uses the owner's directory. All its other resources are its own, and
// Purge removes only those.
const (
	oneOffStep = 1_000_000 // a one-off's number is its owner's plus a multiple of this, which exceeds every copy number
	// MaxOneOffs is how many one-offs a copy may have at once.
	MaxOneOffs = 32
)

// OneOff returns the id of a one-off of the copy. nth is from 1 to MaxOneOffs.
func (id CopyID) OneOff(nth int) CopyID { return CopyID{App: id.App, N: id.N + nth*oneOffStep} }

// IsOneOff reports whether id names a one-off.
func (id CopyID) IsOneOff() bool { return id.N >= oneOffStep }

// Owner returns the copy whose directory id uses: id itself, unless it names a one-off.
func (id CopyID) Owner() CopyID { return CopyID{App: id.App, N: id.N % oneOffStep} }

// scratchOffset is added to a copy's number for its scratch copy. It is above the number of every copy, and below those
// of one-offs.
const scratchOffset = 500_000

// Scratch returns the id of the temporary copy into which a backup of this copy is restored for verification. It is a
// one-off whose owner does not exist, so it has a directory of its own.
func (id CopyID) Scratch() CopyID { return CopyID{App: id.App, N: id.N + scratchOffset}.OneOff(1) }

// IsScratch reports whether id names a scratch copy, or its directory.
func (id CopyID) IsScratch() bool { return id.Owner().N >= scratchOffset }

// Number returns the number of the regular copy that id names, or that its one-off or scratch copy belongs to.
func (id CopyID) Number() int { return id.N % scratchOffset }
