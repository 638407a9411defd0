package mesh

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
)

// These constants name the cleanup steps that are verified when a host is removed from the mesh.
const (
	ProvedCopies   = "copies"   // no copy runs on the removed host any more
	ProvedFiles    = "files"    // verified that the host has set the files of its copies aside
	ProvedPeer     = "peer"     // the host is no longer in the Raft quorum
	ProvedIdentity = "identity" // verified that the mesh no longer accepts the host's certificate
)

// VerifiedRemovalSteps splits the cleanup steps of a host's removal into those that were verified and those that could not be. Examples of
// steps are stopping its copies and deleting their files.
func VerifiedRemovalSteps(r state.Revocation) (verified, unverified []string) {
	verified, unverified = []string{}, []string{}
	for _, p := range []string{ProvedCopies, ProvedFiles, ProvedPeer, ProvedIdentity} {
		if slices.Contains(r.Unproved, p) {
			unverified = append(unverified, p)
		} else {
			verified = append(verified, p)
		}
	}
	return verified, unverified
}
