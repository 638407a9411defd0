package subscribers

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// manualExample returns the program of docs/events.md in a language.
func manualExample(t *testing.T, language string) []byte {
	t.Helper()
	page, err := os.ReadFile(filepath.Join(tiertest.Root(t), "docs/events.md"))
	_, rest, found := strings.Cut(string(page), "```"+language+" subscriber\n")
	if !found {
		t.Fatalf("events.md has no subscriber in %s: %v", language, err)
	}
	program, _, _ := strings.Cut(rest, "```")
	return []byte(program)
}

func goSubscriber(t *testing.T) string {
	return tiertest.Built(t, "subscriber", func(path string) error {
		source := filepath.Join(t.TempDir(), "main.go")
		if err := os.WriteFile(source, manualExample(t, "go"), 0o644); err != nil {
			return err
		}
		return tiertest.Run(tiertest.Root(t), "go", "build", "-trimpath", "-ldflags=-s -w", "-o", path, source)
	})
}

func TestBuildSubscriber(t *testing.T) { goSubscriber(t) }

func TestOfficialClientsSubscribeAsTheManualSays(t *testing.T) {
	tiertest.Slow(t, "runs node")
	t.Parallel()
	modules := filepath.Join(tiertest.Root(t), "bin/nats-node/node_modules")
	_, noNode := exec.LookPath("node")
	if _, err := os.Stat(modules); err != nil || noNode != nil {
		t.Skip("needs node and its NATS client: make deps installs them")
	}
	r, _ := New(t, 1)
	r.Start()
	h := r.Hosts[0]
	AwaitServers(t, r.Hosts, 1)
	if err := os.Symlink(modules, filepath.Join(h.Dir, "node_modules")); err != nil {
		t.Fatal(err)
	}

	user := Local(t, h)
	inGo := user.Start("'" + goSubscriber(t) + "'")
	inNode := user.Start("node " + h.File("subscriber.mjs", string(manualExample(t, "js"))))

	// A subscriber misses the events before it has connected, so the rule fires at each change of a file.
	h.Must("apply", h.File("rule.hcl", `sense "file" { files = ["`+h.File("watched", "")+`"] }
reflex "changed" {
  scope = "sense:file"
  when  = "sense.count > 0"
  act   = [emit("changed")]
  limit = "1000/1s"
}`))
	for _, output := range []func() string{inGo, inNode} {
		changeAndRead := func() string { h.File("watched", "changed"); return output() }
		awaitText(t, changeAndRead, `ganglion.test.reflex.changed.h1.fired {"`)
		awaitText(t, output, `"emits":[{"name":"changed"`)
	}
}
