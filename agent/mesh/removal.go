package mesh

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// The facts that the removal of a host can verify.
const (
	ProvedCopies   = "copies"   // no copy runs on the removed host any more
	ProvedFiles    = "files"    // the files of the host's copies are removed
	ProvedPeer     = "peer"     // the host is no longer in the Raft quorum
	ProvedIdentity = "identity" // the host's certificate is refused
)

// Proofs returns the things that were confirmed as gone when a host was removed, such as its copies and its files, and
// those that could not be checked.
func Proofs(r topology.Revocation) (proved, unproved []string) {
	proved, unproved = []string{}, []string{}
	for _, p := range []string{ProvedCopies, ProvedFiles, ProvedPeer, ProvedIdentity} {
		if slices.Contains(r.Unproved, p) {
			unproved = append(unproved, p)
		} else {
			proved = append(proved, p)
		}
	}
	return proved, unproved
}
