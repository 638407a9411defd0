package artifact

import (
	"maps"
	"time"
)

// UnusedDurations says for how long packages have been unused.
type UnusedDurations map[Digest]time.Duration

type unusedDurationsFile struct {
	Unused UnusedDurations `json:"unused"`
}

// LoadUnusedDurations returns for how long each package was unused at the last SaveUnusedDurations. The ages are only a hint, so it returns
// nil if the file is unreadable.
func (s *Store) LoadUnusedDurations() UnusedDurations {
	var f unusedDurationsFile
	if readJSON(s.disk.path(fileAges), &f) != nil {
		return nil
	}
	return f.Unused
}

// SaveUnusedDurations stores for how long each package has been unused. It skips the write if nothing has changed.
func (s *Store) SaveUnusedDurations(ages UnusedDurations) error {
	if maps.Equal(ages, s.LoadUnusedDurations()) {
		return nil
	}
	return s.disk.writeJSON(s.disk.path(fileAges), unusedDurationsFile{ages})
}
