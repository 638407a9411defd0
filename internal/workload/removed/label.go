package removed

import (
	"path/filepath"
	"slices"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
)

// Label identifies the data that a removed directory holds. Entries of earlier releases have no label.
type Label struct {
	ID      string `json:"id,omitempty"`
	Lineage string `json:"lineage,omitempty"`
}

const labelFormat = 1

// labelPath returns the path of the file with the entry's Label. It lies next to the directories of the apps, where List
// ignores it.
func (e Entry) labelPath() string {
	return filepath.Join(filepath.Dir(filepath.Dir(e.Path)), "."+e.App+"."+filepath.Base(e.Path)+".json")
}

// Label returns the label of an entry, or the zero Label.
func (s *Store) Label(e Entry) (l Label) {
	if durable.Read(e.labelPath(), labelFormat, &l) != nil {
		return Label{}
	}
	return l
}

// RemoveWithLabel runs a callback that removes some of an app's data through this store. It then attaches the label to each
// directory that the store has newly kept for that app and name. If saving a label fails, the directory is still
// kept.
func (s *Store) RemoveWithLabel(app, entryName string, label Label, remove func() error) error {
	before := s.List()
	err := remove()
	for _, e := range s.List() {
		if e.App != app || e.Part != entryName || label == (Label{}) || slices.Contains(before, e) {
			continue
		}
		if b, err := durable.Marshal(labelFormat, label); err == nil {
			_ = durable.Replace(e.labelPath(), b, 0o600)
		}
	}
	return err
}
