package secrets

import (
	"crypto/rand"

	"github.com/ganglion-mesh/ganglion/internal/durable"
)

// masksFile holds the masks of the apps that have copies or output on the host.
type masksFile struct {
	Apps map[string]storedMask `json:"apps"`
}

type storedMask struct {
	Salt  []byte        `json:"salt"`
	Lines []fingerprint `json:"lines"`
}

// Redact returns the text of an app with each value masked that the app has had on this host. The
// values of other apps stay, because a mask would give them away.
func (c *Cache) Redact(app, text string) string {
	c.mu.Lock()
	m := c.masks[app]
	c.mu.Unlock()
	if m == nil {
		return text
	}
	return m.redact(text)
}

// loadMasks reads the masks, and leaves out those of apps whose output is gone.
func (c *Cache) loadMasks() error {
	var file masksFile
	err := durable.ReadOrSetAside(c.cfg.MasksPath, fileFormat, &file, c.cfg.Logger, "logs shows former values of secrets that copies have printed")
	for app, m := range file.Apps {
		if c.cfg.HasOutput(app) {
			c.masks[app] = newMask(m.Salt, m.Lines)
		}
	}
	c.unsaved = c.unsaved || len(c.masks) < len(file.Apps)
	return err
}

// updateMasks adds the present values to the masks of their apps. It is called with mu held.
func (c *Cache) updateMasks() {
	for app, refs := range c.byApp {
		m := c.masks[app]
		if m == nil {
			m = newMask([]byte(rand.Text()), nil)
		}
		var current []fingerprint
		for _, ref := range refs {
			current = append(current, fingerprints(m.salt, ref.Name, c.values[ref])...)
		}
		if next := m.with(current); next != m {
			c.masks[app], c.unsaved = next, true
		}
	}
}

func (c *Cache) writeMasks(masks map[string]*mask) error {
	if len(masks) == 0 {
		return erase(c.cfg.MasksPath)
	}
	file := masksFile{Apps: map[string]storedMask{}}
	for app, m := range masks {
		file.Apps[app] = storedMask{m.salt, m.lines}
	}
	return writeCacheFile(c.cfg.MasksPath, file)
}
