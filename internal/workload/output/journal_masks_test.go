package output

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/masks"
)

func TestJournalMessagesAreMaskedByTheAgentsFile(t *testing.T) {
	dir := t.TempDir()
	root, err := os.OpenRoot(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer root.Close()
	m, path, web := &journalMasks{dataDir: root}, filepath.Join(dir, masks.FileName), masks.New()
	expect := func(app, want string) {
		t.Helper()
		got := m.redact(journalBatch{id: workload.CopyID{App: app}, messages: []string{"first-value second-value"}})
		if len(got.messages) != 1 || !strings.HasPrefix(got.messages[0], want) {
			t.Errorf("the journal of %s gets %q, want %q", app, got.messages, want)
		}
	}
	setSecret := func(value string) {
		web = web.WithCurrentSecrets(web.Fingerprints("pw", []byte(value)))
		if err := masks.Write(path, map[string]*masks.Redactor{"web": web}); err != nil {
			t.Fatal(err)
		}
	}

	expect("web", "first-value second-value")
	setSecret("first-value")
	expect("web", "[secret pw] second-value")
	expect("other", "first-value second-value")
	setSecret("second-value")
	expect("web", "[secret pw] [secret pw]")

	if err := os.WriteFile(path, []byte("damaged"), 0o600); err != nil {
		t.Fatal(err)
	}
	expect("web", "ganglion: output is left out of the journal")
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	expect("web", "[secret pw] [secret pw]")
}
