package workload

// A one-off is a user's command that runs once with the settings of a copy, called its owner. A driver runs it like a copy,
// under a separate copy number and with Spec.Streams. It shares the owner's directory. All its other resources are its own,
// and purging a one-off removes only those.
const (
	oneOffStep = 1_000_000 // spaces the ids of one-off commands: those of web/2 are web/1000002, web/2000002, …
	// MaxOneOffs is how many one-offs a copy may have at once.
	MaxOneOffs = 32
)

// OneOff returns the id under which a one-off command runs with this copy's settings. Concurrent commands are numbered from
// 1 to MaxOneOffs.
func (id CopyID) OneOff(nth int) CopyID { return CopyID{App: id.App, N: id.N + nth*oneOffStep} }

// IsOneOff reports whether id names a one-off.
func (id CopyID) IsOneOff() bool { return id.N >= oneOffStep }

// ParentCopy returns the copy that a one-off command belongs to, and whose directory it uses. For any other id it returns id
// itself.
func (id CopyID) ParentCopy() CopyID { return CopyID{App: id.App, N: id.N % oneOffStep} }

// proofOffset reserves a range of copy numbers for proofs of backups. For example, the proof of web/2 uses the
// directory of web/500002. The range lies above all regular copies and below those of one-off commands.
const proofOffset = 500_000

// RestoreTestID returns the id of the temporary copy in which a backup of this copy is test-restored. Drivers run it like a
// one-off command, but in a separate directory, so it cannot touch real data.
func (id CopyID) RestoreTestID() CopyID {
	return CopyID{App: id.App, N: id.N + proofOffset}.OneOff(1)
}

// IsRestoreTest reports whether id names a temporary copy for verifying a backup, or the directory of one.
func (id CopyID) IsRestoreTest() bool { return id.ParentCopy().N >= proofOffset }

// Number returns the copy number as users know it, without the offsets that mark one-off commands and proofs. For
// example, it is 2 for both web/2 and web/1000002.
func (id CopyID) Number() int { return id.N % proofOffset }
