package masks

import (
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
)

// FileName is the name of the file with a host's masks, in data_dir. The agent writes it, and the collector reads it.
const FileName = "masks.json"

// FileFormat is the format of that file.
const FileFormat = 1

// File is the on-disk form of the masks. It has an entry for each app that has copies or logs on this host.
type File struct {
	Apps map[string]storedRedactor `json:"apps"`
}

type storedRedactor struct {
	Salt  []byte        `json:"salt"`
	Lines []Fingerprint `json:"lines"`
}

// Redactors returns the redactors in the file, by app.
func (f File) Redactors() map[string]*Redactor {
	byApp := map[string]*Redactor{}
	for app, r := range f.Apps {
		byApp[app] = newRedactor(r.Salt, r.Lines)
	}
	return byApp
}

// Write replaces the file at path.
func Write(path string, byApp map[string]*Redactor) error {
	file := File{Apps: map[string]storedRedactor{}}
	for app, r := range byApp {
		file.Apps[app] = storedRedactor{r.salt, r.lines}
	}
	b, err := durable.Marshal(FileFormat, file)
	if err != nil {
		return err
	}
	return durable.Replace(path, b, 0o600)
}
