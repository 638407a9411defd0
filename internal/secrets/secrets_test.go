package secrets

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
	"github.com/ganglion-mesh/ganglion/internal/workload/masks"
)

var quiet = slog.New(slog.DiscardHandler)

func TestSecretDecryptsOnlyWithItsOwnKeyNameAndVersion(t *testing.T) {
	k, value := newKey(), []byte("correct horse")
	sealed, err := k.seal("db", 3, value)
	again, _ := k.seal("db", 3, value)
	if got, _ := k.open("db", 3, sealed); err != nil || !bytes.Equal(got, value) || bytes.Contains(sealed, value) {
		t.Fatalf("opened %q, %v", got, err)
	}
	refused := func(what string, k key, name string, version int, sealed []byte) {
		if got, err := k.open(name, version, sealed); err == nil {
			t.Errorf("%s: opened %q", what, got)
		}
	}
	refused("other key", newKey(), "db", 3, sealed)
	refused("no key", nil, "db", 3, sealed)
	refused("other name", k, "web", 3, sealed)
	refused("other version", k, "db", 4, sealed)
	refused("data key of another value", k, "db", 3, append(again[:wrappedSize:wrappedSize], sealed[wrappedSize:]...))
	for i := range sealed {
		flipped := bytes.Clone(sealed)
		flipped[i] ^= 1
		refused("flipped bit", k, "db", 3, flipped)
		refused("cut short", k, "db", 3, sealed[:i])
	}
}

func TestKeysSurviveOneDamagedFile(t *testing.T) {
	dir, k := t.TempDir(), newKey()
	if err := (&keyFile{dir: dir}).add(k); err != nil {
		t.Fatal(err)
	}
	var f *keyFile
	for _, name := range keyFileNames { // in turn, so the first must have been fixed
		f = &keyFile{dir: dir}
		if err := errors.Join(os.WriteFile(filepath.Join(dir, name), []byte("{"), 0o600), f.load(quiet)); err != nil || findKey(f.all(), k.id()) == nil {
			t.Fatalf("with a damaged %s: %v, %v", name, f.all(), err)
		}
	}
	if dumpable, err := unix.PrctlRetInt(unix.PR_GET_DUMPABLE, 0, 0, 0, 0); err != nil || dumpable != 0 {
		t.Errorf("a process with keys can dump core: %d, %v", dumpable, err)
	}
	err := f.deleteAll()
	if left, _ := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("left %v: %v", left, err)
	}
}

// voters serve the values by id. An unknown id is lost.
type voters map[string]string

func (v voters) fetch(_ context.Context, wanted []state.SecretRef) (out []peerapi.SecretValue, _ error) {
	if v == nil {
		return nil, errors.New("no voter answers")
	}
	for _, ref := range wanted {
		out = append(out, peerapi.SecretValue{SecretRef: ref, Value: []byte(v[ref.ID]), Lost: v[ref.ID] == ""})
	}
	return out, nil
}

func TestSecretCacheSurvivesReopeningAndRefetchesLostValues(t *testing.T) {
	path := filepath.Join(t.TempDir(), "secrets.json")
	hasOutput := true
	open := func(hostKey, id string, v voters) *Cache {
		c, err := OpenCache(CacheConfig{
			Path: path, MasksPath: path + ".masks", HasOutput: func(string) bool { return hasOutput },
			HostKey: []byte(hostKey), Fetch: v.fetch, Logger: quiet,
		})
		if err != nil {
			t.Fatal(err)
		}
		c.SetAssignments(webWith(id))
		return c
	}
	has := func(what string, c *Cache, want string) {
		t.Helper()
		if got, err := c.Get("db", 1); err != nil || string(got) != want {
			t.Errorf("%s: %q, %v; want %q", what, got, err, want)
		}
	}
	c := open("host", "a", voters{"a": "first value"})
	changed := c.Changed()
	has("before the fetch", c, "")
	if err := c.update(t.Context()); err != nil {
		t.Fatal(err)
	}
	<-changed
	has("fetched", c, "first value")
	has("after a boot without voters", open("host", "a", nil), "first value")
	has("on another host", open("other", "a", nil), "")
	has("a new secret of the same name", open("host", "b", nil), "")

	c.SetAssignments(webWith("b"))
	if err := c.update(t.Context()); !errors.Is(err, errMissing) {
		t.Errorf("a lost value is not asked for again: %v", err)
	}
	if _, err := c.Get("db", 1); err == nil {
		t.Error("a lost value gives no error")
	}
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the file outlives its last value: %v", err)
	}
	const output = "login with first value failed"
	for _, c := range []*Cache{c, open("renewed", "b", nil)} {
		if got := c.Redact("web", output); got != "login with [secret db] failed" {
			t.Errorf("a dropped value: %q", got)
		}
		if got := c.Redact("other", output); got != output {
			t.Errorf("the readers of another app learn the value: %q", got)
		}
	}
	hasOutput = false
	_ = open("host", "b", nil).update(t.Context())
	if left, _ := os.ReadDir(filepath.Dir(path)); len(left) > 0 {
		t.Errorf("without values and output, the host has %v", left)
	}
}

func TestSecretMaskExpiresWithTheAppsLogs(t *testing.T) {
	path, hasOutput := filepath.Join(t.TempDir(), "secrets.json"), true
	c, err := OpenCache(CacheConfig{
		Path: path, MasksPath: path + ".masks", HasOutput: func(string) bool { return hasOutput },
		Fetch: voters{"a": "first value"}.fetch, Logger: quiet,
	})
	if err != nil {
		t.Fatal(err)
	}
	other := webWith("a")
	other.Assignments[0].Placement.App = "other"
	for i, step := range []struct {
		assigned       state.HostAssignments
		output, masked bool
	}{{webWith("a"), false, true}, {state.HostAssignments{}, false, true}, {other, true, true}, {state.HostAssignments{}, false, false}} {
		hasOutput = step.output
		c.SetAssignments(step.assigned)
		if err := c.update(t.Context()); err != nil {
			t.Fatal(err)
		}
		if got := c.Redact("web", "first value"); (got == "[secret db]") != step.masked {
			t.Errorf("step %d: %q", i, got)
		}
	}
}

// webWith returns the assignments of a copy of web, whose secret db has the value id.
func webWith(id string) state.HostAssignments {
	web := state.Assignment{Placement: state.Placement{App: "web"}, Spec: intent.App{Secrets: map[string]intent.Secret{"db": {Version: 1}}}}
	return state.HostAssignments{Assignments: []state.Assignment{web}, Secrets: []state.SecretRef{{Name: "db", Version: 1, ID: id}}}
}

func TestSecretThatAlsoOccursInTheAppsPublicSettingsIsNotRedacted(t *testing.T) {
	c := &Cache{redactors: map[string]*masks.Redactor{}, values: map[state.SecretRef][]byte{}}
	for value, want := range map[string]string{"postgres": "postgres", "password": "[secret db]"} {
		web := webWith(value)
		web.Assignments[0].Spec.Run = intent.Run{Image: "postgres:17", Args: []string{intent.SecretValue("db-password")}}
		c.values[web.Secrets[0]] = []byte(value)
		if c.SetAssignments(web); c.Redact("web", value) != want {
			t.Errorf("%s is shown as %s", value, c.Redact("web", value))
		}
	}
}

// A copy can start with a value before Run has saved anything, and the collector knows only the file.
func TestSaveMasksWritesNewMasksWithoutRun(t *testing.T) {
	path := filepath.Join(t.TempDir(), masks.FileName)
	c := &Cache{cfg: CacheConfig{MasksPath: path}, redactors: map[string]*masks.Redactor{}, values: map[state.SecretRef][]byte{}}
	web := webWith("id")
	c.values[web.Secrets[0]] = []byte("hunter2")
	c.SetAssignments(web)

	var file masks.File
	if err := errors.Join(c.SaveMasks(), durable.Read(path, masks.FileFormat, &file)); err != nil {
		t.Fatal(err)
	}
	if got := file.Redactors()["web"].Redact("pw=hunter2"); got != "pw=[secret db]" {
		t.Errorf("the file masks the value as %q", got)
	}
}
