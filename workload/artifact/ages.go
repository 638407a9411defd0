package artifact

import (
	"maps"
	"time"
)

// Ages says for how long packages have been unused.
type Ages map[Digest]time.Duration

type agesFile struct {
	Unused Ages `json:"unused"`
}

// LoadAges returns for how long each package was unused at the last SaveAges. The ages are only a hint, so it returns
// nil if the file is unreadable.
func (s *Store) LoadAges() Ages {
	var f agesFile
	if readJSON(s.disk.path(fileAges), &f) != nil {
		return nil
	}
	return f.Unused
}

// SaveAges stores for how long each package has been unused. It skips the write if nothing has changed.
func (s *Store) SaveAges(ages Ages) error {
	if maps.Equal(ages, s.LoadAges()) {
		return nil
	}
	return s.disk.writeJSON(s.disk.path(fileAges), agesFile{ages})
}
