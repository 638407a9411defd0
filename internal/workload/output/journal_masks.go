package output

import (
	"errors"
	"io/fs"
	"os"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/workload/masks"
)

// journalMasks follows the file in which the agent keeps the masks of secrets, so masking needs no running agent. Only the
// goroutine that sends to the journal uses it.
type journalMasks struct {
	dataDir *os.Root // a handle, because data_dir may be renamed while the collector runs
	loaded  fs.FileInfo
	byApp   map[string]*masks.Redactor
}

// redact masks the secrets of a batch's app in its messages. If the masks cannot be read, the result has only a notice.
func (m *journalMasks) redact(b journalBatch) journalBatch {
	if err := m.reloadIfChanged(); err != nil {
		b.messages = []string{"ganglion: output is left out of the journal, and ganglion logs prints it: read the masks of secrets: " + err.Error()}
		return b
	}
	for i, message := range b.messages {
		b.messages[i] = m.byApp[b.id.App].Redact(message)
	}
	return b
}

func (m *journalMasks) reloadIfChanged() error {
	info, err := m.dataDir.Stat(masks.FileName)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil // the host has no secrets, and queued output may still need the former masks
	case err != nil:
		return err
	case m.loaded != nil && os.SameFile(info, m.loaded) && info.ModTime().Equal(m.loaded.ModTime()) && info.Size() == m.loaded.Size():
		return nil
	}

	data, err := m.dataDir.ReadFile(masks.FileName)
	if err != nil {
		return err
	}
	var file masks.File
	if err := durable.Unmarshal(data, masks.FileFormat, &file); err != nil {
		return err
	}
	m.loaded, m.byApp = info, file.Redactors()
	return nil
}
