package workload

// A one-off is a user's command that runs once with the settings of a copy, called its owner. A driver runs it like a copy,
// under a separate copy number and with Spec.Streams. It shares the owner's directory. All its other resources are its own,
// and purging a one-off removes only those.
const (
	oneOffStep = 1_000_000 // the nth one-off's number is its owner's plus n times this; copy numbers are lower
	// MaxOneOffs is how many one-offs a copy may have at once.
	MaxOneOffs = 32
)

// OneOff returns the id of a one-off of the copy. nth is from 1 to MaxOneOffs.
func (id CopyID) OneOff(nth int) CopyID { return CopyID{App: id.App, N: id.N + nth*oneOffStep} }

// IsOneOff reports whether id names a one-off.
func (id CopyID) IsOneOff() bool { return id.N >= oneOffStep }

// Owner returns the copy that a one-off command belongs to, and whose directory it uses. For any other id it returns id
// itself.
func (id CopyID) Owner() CopyID { return CopyID{App: id.App, N: id.N % oneOffStep} }

// scratchOffset is added to a copy's number to number the temporary copy in which its backup is verified. It is above every
// regular copy number, and below those of one-off commands.
const scratchOffset = 500_000

// Scratch returns the id of the temporary copy into which a backup of this copy is restored for verification. The id is that
// of a one-off command of a copy that does not exist, so it shares no real copy's directory.
func (id CopyID) Scratch() CopyID { return CopyID{App: id.App, N: id.N + scratchOffset}.OneOff(1) }

// IsScratch reports whether id names a temporary copy for verifying a backup, or the directory of one.
func (id CopyID) IsScratch() bool { return id.Owner().N >= scratchOffset }

// Number returns the number of the regular copy that id names, or that its one-off or scratch copy belongs to.
func (id CopyID) Number() int { return id.N % scratchOffset }
