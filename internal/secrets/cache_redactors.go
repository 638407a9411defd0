package secrets

import (
	"maps"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
	"github.com/ganglion-mesh/ganglion/internal/workload/masks"
)

// Redact masks in text every secret value that the app has had on this host. It does not mask the values of other apps,
// because a mask would reveal a correct guess.
func (c *Cache) Redact(app, text string) string {
	c.mu.Lock()
	m := c.redactors[app]
	c.mu.Unlock()
	return m.Redact(text)
}

// loadRedactors reads the stored fingerprints with which secrets are redacted from logs. It skips the apps whose logs have been
// deleted.
func (c *Cache) loadRedactors() error {
	var file masks.File
	err := durable.ReadOrQuarantine(c.cfg.MasksPath, masks.FileFormat, &file, c.cfg.Logger, "logs shows former values of secrets that copies have printed")
	c.savedMasks = file.Redactors()
	for app, m := range c.savedMasks {
		if c.cfg.HasOutput(app) {
			c.redactors[app] = m
		}
	}
	c.unsaved = c.unsaved || len(c.redactors) < len(file.Apps)
	return err
}

// dropUnusedRedactors forgets the redaction fingerprints of apps that no longer need them. An app needs them while it has logs on this
// host, or uses a secret in the old or the new assignments. The caller holds mu.
func (c *Cache) dropUnusedRedactors(newSecretsByApp map[string][]state.SecretRef) {
	for app := range c.redactors {
		if c.byApp[app] == nil && newSecretsByApp[app] == nil && !c.cfg.HasOutput(app) {
			delete(c.redactors, app)
			c.unsaved = true
		}
	}
}

// updateRedactors adds the present values to the masks of their apps. It is called with mu held.
func (c *Cache) updateRedactors() {
	for app, refs := range c.byApp {
		m := c.redactors[app]
		if m == nil {
			m = masks.New()
		}
		var current []masks.Fingerprint
		declared := publicDeclarationText(c.specs[app])
		for _, ref := range refs {
			if value := c.values[ref]; !strings.Contains(declared, string(value)) {
				current = append(current, m.Fingerprints(ref.Name, value)...)
			}
		}
		if next := m.WithCurrentSecrets(current); next != m {
			c.redactors[app], c.unsaved = next, true
		}
	}
}

// publicDeclarationText returns the non-secret strings of an app's declaration, such as its name and command line. A secret
// that occurs in them must not be redacted. For example, if the password equals the user name, seeing that name redacted in
// the logs would give the password away.
func publicDeclarationText(app intent.App) string {
	texts := slices.Concat([]string{app.Name, app.Run.Image, app.Run.User, app.Run.Dir},
		app.Run.Command, app.Run.Args, app.Run.Before, slices.Collect(maps.Values(app.Run.Env)))
	for _, c := range app.Checks {
		texts = append(texts, c.Command...)
	}
	for _, v := range app.Volumes {
		texts = append(texts, v.Path)
	}
	for i, text := range texts { // remove ${...} placeholders, so that only literal text is compared with secrets
		texts[i], _ = syntax.Expand(text, func(string) (string, error) { return "\x00", nil })
	}
	return strings.Join(texts, "\x00")
}

// SaveMasks writes the masks to the disk if they have changed. Run does that too, but a new copy may start before it.
func (c *Cache) SaveMasks() error {
	c.savingMasks.Lock()
	defer c.savingMasks.Unlock()
	c.mu.Lock()
	redactors := maps.Clone(c.redactors)
	c.mu.Unlock()

	var err error
	switch {
	case maps.Equal(redactors, c.savedMasks):
	case len(redactors) == 0:
		err = removeDurably(c.cfg.MasksPath)
	default:
		err = masks.Write(c.cfg.MasksPath, redactors)
	}
	if err == nil {
		c.savedMasks = redactors
	}
	return err
}
