package agent

import (
	"bytes"
	"crypto/rand"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/hidden"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/troubles/debuginfo/debuginfotest"
	"github.com/ganglion-mesh/ganglion/internal/workload/secretfiles"
)

// TestDebugArchiveContainsNoSecrets plants a canary wherever a user may put a password, and has real programs
// print them. It waits until the agent's answers and its log show them, and then searches the
// unpacked archive for the canaries and for the keys of the mesh.
func TestDebugArchiveContainsNoSecrets(t *testing.T) {
	t.Parallel()
	canary := "canary" + strings.ToLower(rand.Text()[:8])
	refusing := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, canary+"-answer", http.StatusBadRequest)
	}))
	t.Cleanup(refusing.Close)
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { log.Close() })
	h := startHost(t, "h1", func(c *Config) {
		c.AllowRun, c.Logger = true, slog.New(slog.NewTextHandler(log, nil))
		c.NATS = []string{"nats://user:" + canary + "-nats@" + refusing.Listener.Addr().String()}
		c.seams().RunProgram = func(_, _ []byte) ([]byte, error) { return nil, errors.New(canary + "-live") }
	})
	t.Cleanup(func() { _ = secretfiles.RemoveAll(h.cfg.DataDir) })
	token := h.init(t)
	c := client.New(hidden.With(client.Config{}, h.Client))
	setPassword(t, c, canary+"-secret")
	plantCanaries(t, h, canary, refusing.URL)

	waittest.For(t, "the agent shows the canaries", func() error {
		logged, err := os.ReadFile(log.Name())
		var status json.RawMessage
		err = errors.Join(err, h.Get(t.Context(), "/v1/status", url.Values{}, &status))
		told := texts(h.told(t, ">"))
		for _, in := range []struct{ text, place string }{
			{string(status), "output"}, {told, "check"}, {told, "hook"}, {told, "exec"}, {string(logged), "live"}, {string(logged), "program"},
		} {
			if !strings.Contains(in.text, canary+"-"+in.place) {
				return fmt.Errorf("not that of %s: %s", in.place, in.text)
			}
		}
		return err
	})

	var archive bytes.Buffer
	waittest.For(t, "a complete archive", func() error { // a starved agent leaves files out
		archive.Reset()
		index, err := c.Debug(t.Context(), &archive, client.DebugOptions{CPU: 100 * time.Millisecond})
		if len(index.Missing) > 0 {
			return fmt.Errorf("%+v", index.Missing)
		}
		return err
	})
	files := debuginfotest.Unpack(t, archive.Bytes())
	keys := memberOf(h.agent).raft.Node().State().Trust()
	hidden := []string{canary, token[len(token)-16:], "PRIVATE KEY"}
	for _, key := range [][]byte{keys.CAKey, keys.GossipKey, []byte(canary + "-secret")} {
		hidden = append(hidden, string(key), hex.EncodeToString(key), base64.StdEncoding.EncodeToString(key))
	}
	for name, text := range files {
		for _, secret := range hidden {
			if i := strings.Index(text, secret); i >= 0 {
				t.Errorf("%s has %q", name, text[max(0, i-200):i+len(secret)])
			}
		}
	}
	for name, want := range map[string]string{
		"host.json": runtime.Version(), "members.json": "alive", "raft.json": "Term", "status.json": "loud/0", "copies.json": "loud",
		"state.json": `"name": "(omitted)"`, "assignments.json": `"PASS": "(omitted)"`, "events.ndjson": "dev.ganglion.reflex.fired",
		"agent.log": `"the output of a live program is held"`, "goroutines.txt": "runServices", "heap.pprof": "inuse_space", "cpu.pprof": "nanoseconds",
	} {
		if text := files["hosts/h1/"+name]; !strings.Contains(text, want) {
			t.Errorf("%s lacks %s: %.2000q", name, want, text)
		}
	}
}

func plantCanaries(t *testing.T, h *host, canary, server string) {
	t.Helper()
	say := func(place string) []string {
		return []string{"/bin/sh", "-c", "echo " + canary + "-" + place + "; exit 1"}
	}
	for _, version := range []string{"former", "present"} { // the history keeps the first
		web := sleeper("web", 1)
		web.Run.Env = map[string]string{"PASS": canary + "-" + version, "name": canary, "Version": canary} // as fields that are admitted
		web.Secrets = map[string]intent.Secret{"pw": {Env: "PW"}}
		h.apply(t, web)
		h.awaitReady(t, "web", 1)
	}
	h.exec(t, "web", "0", "", api.ExecStart{Command: say("exec")})

	loud, missing, sick := sleeper("loud", 1), sleeper("missing", 1), sleeper("sick", 1)
	loud.Run.Command, loud.Run.Env = []string{"sh", "-c", `echo "error: $PASS" >&2; exit 1`}, map[string]string{"PASS": canary + "-output"}
	missing.Run.Command = []string{"/" + canary + "-program"}
	sick.Checks = []intent.Check{{Type: intent.CheckExec, Command: say("check"), Every: intent.Second, Grace: intent.Millisecond, Failures: 1}}
	idle := sleeper("idle", 0)
	idle.Ports = map[string]intent.Port{"http": {}}
	idle.Checks = []intent.Check{{Type: intent.CheckHTTP, Path: "/?key=" + canary, Headers: map[string]string{"Authorization": canary}}}
	idle.Run.Command, idle.Run.Artifact, idle.Run.Digest = []string{"./run"}, "https://"+server[len("http://"):]+"/?key="+canary, "sha256:"+strings.Repeat("0", 64)
	h.declareTarget(t, intent.BackupTarget{
		Name: "off", Repository: "rest:" + server + "/" + canary, Password: "pw", Env: map[string]string{"RESTIC_REST_USERNAME": canary}, Check: rarely(),
	}, loud, missing, sick, idle)

	h.sense(t, "!sense.ok", intent.Sense{Name: "own", Command: say("sense"), Every: intent.Second})
	h.declare(t, intent.Reflex{Name: "hook", Scope: "sense:own", When: "!sense.ok", Cooldown: intent.Minute, Limit: "3/10m", Act: []intent.Action{
		{Op: "run", Target: "/bin/sh", Args: map[string]string{"1": "-c", "2": say("hook")[2]}},
		{Op: "webhook", Target: server + "/" + canary, Args: map[string]string{"text": canary}},
	}})

	data, digest := makePackage(t, map[string]string{"program": "never run"})
	h.push(t, data, digest)
	if err := h.Post(t.Context(), "/v1/live/infra", nil, api.LiveRequest{Binaries: map[string]string{runtime.GOARCH: digest}}, nil); err != nil {
		t.Fatal(err)
	}
}
