package topology

import "github.com/ganglion-mesh/ganglion/internal/lib/radix"

// MaxRevoked is the number of most recently removed hosts that the state remembers.
const MaxRevoked = 1000

// Revocation records that a host identity was removed from the mesh. The list of hosts alone cannot distinguish a
// removed host from one that joined after a restored snapshot was saved, and only a removed host must delete its files.
type Revocation struct {
	ID    string `json:"id"`    // the host's id from its enrolment; this id can never be enrolled again
	Name  string `json:"name"`  // a new host may have reused the name
	Index uint64 `json:"index"` // log index at which the host was removed
	Left  bool   `json:"left,omitempty"`
	// Worker is set if the removed host was a worker.
	Worker bool `json:"worker,omitempty"`
	// Unproved lists the cleanup items, such as "files", that could not be verified when the host was removed.
	Unproved []string `json:"unproved,omitempty"`
	// Secrets names the secrets with a value that the host could read, and that was still kept
	// when the host was removed.
	Secrets []string `json:"secrets,omitempty"`
}

// Revoked returns the revocation of a host id, if it was removed.
func (s *State) Revoked(id string) (Revocation, bool) { return s.revoked.Get([]byte(id)) }

// RevokedName returns the latest revocation of a host of that name.
func (s *State) RevokedName(name string) (latest Revocation, ok bool) {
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
