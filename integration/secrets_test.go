package integration

import (
	"bytes"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// secretApps has a program that logs in with a variable, and one that reads a file again on SIGHUP.
// Both print only a hash. The first fails with a wrong password, and its check prints that password.
const secretApps = `
app "db" {
  count = 3
  secret "pw" { env = "PASSWORD" }
  run { command = ["sh", "-c", "printf %s $PASSWORD | cksum; exec sleep 100000"] }
  check "exec" {
    command  = ["sh", "-c", "! grep ^wrong ${secret.pw}"]
    grace    = "1ms"
    failures = 1
    timeout  = "10s"
  }
  update { healthy_for = "200ms" }
}
app "web" {
  per_host = true
  secret "tls" { on_change = "signal" }
  run { command = ["sh", "-c", "trap 'cksum <$CREDENTIALS_DIRECTORY/tls' HUP; sleep 100000 & while :; do wait; done"] }
  update {
    healthy_for = "200ms"
    parallel    = 2
  }
}
`

// setSecret runs ganglion secret set with a value on its standard input.
func setSecret(t *testing.T, h *rig.Host, name, value string) (string, error) {
	t.Helper()
	input := filepath.Join(t.TempDir(), "value")
	if err := os.WriteFile(input, []byte(value+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return h.Run("sh", "-c", `GANGLION_ADDR=unix://$1 "$0" secret set $2 <$3`, rig.Binary(t), h.Socket(), name, input)
}

// TestSecretIsOnlyInTheTmpfs sets, rotates and fails secrets with real processes, and then searches
// all that the mesh has written or answers for their values.
func TestSecretIsOnlyInTheTmpfs(t *testing.T) {
	t.Parallel()
	r := rig.New(t, 4)
	r.Start()
	awaitVoters(t, r, 3)
	voter, plain := voterAndNot(t, r)
	canary := rand.Text()
	var said []string
	set := func(name, value string, fails bool) {
		out, err := setSecret(t, plain, name, value)
		if said = append(said, out); (err != nil) != fails {
			t.Fatalf("set %s: %v\n%s", name, err, out)
		}
	}
	set("pw", canary+"-1", false)
	set("tls", canary+"-a", false)
	file := plain.File("apps.hcl", secretApps)
	said = append(said, plain.Must("apply", file))
	web, _ := awaitReady(t, plain, "web", 4)

	set("pw", canary+"-2", false)
	set("tls", canary+"-b", false)
	set("pw", "wrong-"+canary, true)
	if out, _, _ := plain.CLI("plan", file); !strings.Contains(out, "pw v2 → v3") || !strings.Contains(said[len(said)-1], "[secret pw]") {
		t.Errorf("after a wrong value: %s%s", said[len(said)-1], out)
	}
	plain.Must("secret", "rollback", "pw")
	if now, _ := awaitReady(t, plain, "web", 4); now.Version == web.Version || now.Copies[0].Pid != web.Copies[0].Pid {
		t.Errorf("web was not reloaded: %+v, before %+v", now, web)
	}
	awaitReads(t, plain, "web", canary+"-b")
	awaitReads(t, plain, "db", canary+"-2")
	if _, errs, code := plain.CLI("secret", "delete", "pw", "--yes"); code != 1 || !strings.Contains(errs, "used by db") {
		t.Errorf("delete a secret in use: exit %d, %s", code, errs)
	}

	keys, bare := filepath.Join(t.TempDir(), "keys.snap"), filepath.Join(plain.Dir, "bare.snap")
	if _, errs, code := plain.CLI("snapshot", "save", bare); code != 1 || !strings.Contains(errs, "--without-keys") {
		t.Errorf("a snapshot without keys was saved unasked: exit %d, %s", code, errs)
	}
	voter.Must("snapshot", "save", keys)
	plain.Must("snapshot", "save", bare, "--without-keys")
	for _, line := range []string{"secret list", "status db", "show", "history db", "why db", "why web", "events", "logs db", "logs web"} {
		said = append(said, plain.Must(strings.Fields(line)...), plain.Must(append(strings.Fields(line), "-o", "json")...))
	}
	said = append(said, commandLines(r)...)
	plain.Signal(syscall.SIGABRT) // prints all goroutines, as after the watchdog
	rig.Await(t, func() error {
		if plain.Running() || !strings.Contains(plain.Log(), "goroutine ") {
			return errors.New("the agent has not crashed")
		}
		return nil
	})
	searchFor(t, r, canary, strings.Join(said, "\n"))

	if out := voter.Must("remove", plain.Name, "--yes", "--force"); !strings.Contains(out, "  ganglion secret set tls\n") {
		t.Errorf("remove: %s", out)
	}
	restoreIntoNewMesh(t, keys, bare, canary+"-2")
}

// awaitReads waits until a copy has printed the checksum of a value.
func awaitReads(t *testing.T, h *rig.Host, app, value string) {
	t.Helper()
	sum, err := h.Run("sh", "-c", `printf %s "$0" | cksum`, value)
	rig.Await(t, func() error {
		if out, _, _ := h.CLI("logs", app); err != nil || !strings.Contains(out, sum) {
			return errors.Join(err, fmt.Errorf("%s has not read the value with the sum %s: %s", app, sum, out))
		}
		return nil
	})
}

func commandLines(r *rig.Rig) (lines []string) {
	for _, h := range r.Hosts {
		for _, pid := range h.Pids() {
			line, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
			lines = append(lines, string(line))
		}
	}
	return lines
}

// searchFor fails if text or a file of any host holds the canary, as it is or in base64.
func searchFor(t *testing.T, r *rig.Rig, canary, text string) {
	t.Helper()
	forms := []string{canary}
	for shift := range 3 {
		forms = append(forms, base64.StdEncoding.EncodeToString([]byte(canary[shift:][:21])))
	}

	search := func(where string, content []byte) {
		for _, form := range forms {
			if i := bytes.Index(content, []byte(form)); i >= 0 {
				t.Errorf("%s holds the secret: %q", where, content[max(0, i-100):i+len(form)])
			}
		}
	}

	search("the output of a command", []byte(text))
	files := 0
	for _, h := range r.Hosts {
		_ = filepath.WalkDir(h.Dir, func(path string, e fs.DirEntry, err error) error {
			if err == nil && e.Type().IsRegular() {
				content, _ := os.ReadFile(path)
				search(path, content)
				files++
			}
			return nil
		})
	}
	if files < 10*len(r.Hosts) {
		t.Errorf("only %d files were searched", files)
	}
}

// restoreIntoNewMesh restores the snapshot without keys, which loses the secrets, and then the one
// with keys, which brings them back.
func restoreIntoNewMesh(t *testing.T, keys, bare, password string) {
	t.Helper()
	r := rig.New(t, 1)
	r.Start()
	h := r.Hosts[0]

	_, errs, code := h.CLI("snapshot", "restore", bare, "--yes", "--new-mesh")
	if code != 0 || !strings.Contains(errs, "secret pw is lost") || !strings.Contains(errs, "secret tls is lost") {
		t.Fatalf("restore without keys: exit %d, %s", code, errs)
	}
	rig.Await(t, func() error {
		if out := h.Must("status", "db"); !strings.Contains(out, "ganglion secret set pw") {
			return errors.New(out)
		}
		return nil
	})

	if _, errs, code = h.CLI("snapshot", "restore", keys, "--yes", "--new-mesh"); code != 0 || errs != "" {
		t.Fatalf("restore with keys: exit %d, %s", code, errs)
	}
	awaitRestored(t, h, map[string]int{"db": 3, "web": 1})
	awaitReads(t, h, "db", password)

	var list []api.Secret
	if err := h.Get("/v1/secrets", &list); err != nil || len(list) != 2 || list[0].Lost || list[1].Lost {
		t.Errorf("secrets: %+v, %v", list, err)
	}
}
