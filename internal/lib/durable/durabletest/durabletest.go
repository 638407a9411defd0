// Package durabletest damages the files of a data directory, for tests of the code that
// opens them.
package durabletest

import (
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
)

// Damage is one way to corrupt a closed file.
type Damage struct {
	Name  string
	apply func(f File, old []byte) error
}

// Damages are all kinds of damage.
func Damages() []Damage {
	return []Damage{
		{"missing", func(f File, _ []byte) error { return os.Remove(f.Path) }},
		{"empty", func(f File, _ []byte) error { return os.Truncate(f.Path, 0) }},
		{"half", func(f File, _ []byte) error { return os.Truncate(f.Path, int64(len(f.Content)/2)) }},
		{"flipped", func(f File, _ []byte) error {
			flipped := bytes.Clone(f.Content)
			flipped[len(flipped)/3] ^= 1 << 2
			return os.WriteFile(f.Path, flipped, 0o600)
		}},
		{"old", func(f File, old []byte) error { return os.WriteFile(f.Path, old, 0o600) }},
	}
}

// To damages a file, of which old is an earlier content, nil if there was none. It
// reports whether that changed anything.
func (d Damage) To(f File, old []byte) (bool, error) {
	if d.Name == "old" && (old == nil || bytes.Equal(old, f.Content)) || d.Name != "missing" && len(f.Content) == 0 {
		return false, nil
	}
	return true, d.apply(f, old)
}

// File is a file of a data directory.
type File struct {
	Path    string
	Content []byte
}

var numberOrHash = regexp.MustCompile(`[0-9a-f]{16,}|[0-9]+`)

// Files reads all files below dir, except locks and files that were set aside. The keys
// are relative paths with N for numbers and hashes. Of several files with one key the last
// wins.
func Files(dir string) (map[string]File, error) {
	out := map[string]File{}
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() || d.Name() == "lock" || strings.HasSuffix(path, durable.DamagedSuffix) {
			return err
		}
		content, err := os.ReadFile(path)
		out[numberOrHash.ReplaceAllString(strings.TrimPrefix(path, dir+"/"), "N")] = File{path, content}
		return err
	})
	return out, err
}
