package state

import "github.com/ganglion-mesh/ganglion/internal/lib/radix"

// MaxRevoked is the number of most recently removed hosts that the state remembers.
const MaxRevoked = 1000

// Revocation is a tombstone for a host that was removed from the mesh. It tells that host to delete its files. Being absent
// from the host list is not enough for that, because a state restored from an old snapshot also lacks the hosts that joined
// later.
type Revocation struct {
	ID    string `json:"id"`    // the host's id from its enrolment; this id can never be enrolled again
	Name  string `json:"name"`  // a new host may have reused the name
	Index uint64 `json:"index"` // log index at which the host was removed
	Left  bool   `json:"left,omitempty"`
	// Worker is set if the removed host was a worker.
	Worker bool `json:"worker,omitempty"`
	// Unproved lists the cleanup items, such as "files", that could not be verified when the host was removed.
	Unproved []string `json:"unproved,omitempty"`
	// Secrets names the secrets that should be rotated, because the removed host could read them. Only values that the mesh
	// still stored at the time of the removal count.
	Secrets []string `json:"secrets,omitempty"`
}

// Revoked returns the revocation of a host id, if it was removed.
func (s *State) Revoked(id string) (Revocation, bool) { return s.revoked.Get([]byte(id)) }

// RevocationByHostName returns the latest revocation of a host of that name.
func (s *State) RevocationByHostName(name string) (latest Revocation, ok bool) {
	for r := range radix.Values(s.revoked) {
		if r.Name == name && r.Index > latest.Index {
			latest, ok = r, true
		}
	}
	return latest, ok
}

func revokedIDs(revoked radix.Tree[Revocation]) []string {
	var ids []string
	for r := range radix.Values(revoked) {
		ids = append(ids, r.ID)
	}
	return ids
}
