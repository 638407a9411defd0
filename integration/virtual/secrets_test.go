package virtual

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/workload/workloadtest"
)

// withSecret is an app whose check passes if the copy has read a good value of the secret pw.
func withSecret(name string, count int, onChange string) intent.App {
	a := App(name, count)
	a.Secrets = map[string]intent.Secret{"pw": {OnChange: onChange}}
	a.Checks = []intent.Check{{Type: intent.CheckExec, Command: []string{"login"}, Grace: intent.Second, Failures: 1, Live: new(false)}}
	a.Update.HealthyFor = 2 * intent.Second
	return a
}

func (m *Mesh) setSecret(value string) {
	m.t.Helper()
	m.Post("/v1/secrets/pw", api.SetSecretRequest{Value: []byte(value)}, nil)
}

// awaitValue waits until the rollout of an app has ended, and all its copies run with a value.
func (m *Mesh) awaitValue(app string, count int, value string, outcome topology.Outcome) {
	m.t.Helper()
	m.Await(5*time.Minute, app+" has "+value, func(ctx context.Context) error {
		if st, err := m.Status(ctx, app); err != nil || st.Rollout.Outcome != outcome {
			return errors.Join(err, fmt.Errorf("rollout %+v", st.Rollout))
		}
		for _, s := range m.History().Running(app) {
			if got := m.Host(s.Host).Kernel().Secret(s.Copy, "pw"); got.File != value || got.Loaded != value {
				return fmt.Errorf("%s has %+v", s, got)
			}
		}
		return m.Ready(ctx, app, count)
	})
}

// onDisk returns the files of a host that hold data, as it is or in base64.
func onDisk(h *Host, data []byte) (found []string) {
	_ = filepath.WalkDir(h.dataDir(), func(path string, e fs.DirEntry, err error) error {
		if err == nil && e.Type().IsRegular() && e.Name() != "reserve" {
			content, _ := os.ReadFile(path)
			if bytes.Contains(content, data) || bytes.Contains(content, []byte(base64.StdEncoding.EncodeToString(data))) {
				found = append(found, path)
			}
		}
		return nil
	})
	return found
}

func wrappingKey(t *testing.T, voter *Host) []byte {
	var file struct{ Keys [][]byte }
	content, err := os.ReadFile(filepath.Join(voter.dataDir(), "identity", "secret-keys.json"))
	if err := errors.Join(err, json.Unmarshal(content, &file)); err != nil || len(file.Keys) != 1 {
		t.Fatalf("the keys of %s: %d, %v", voter.Name, len(file.Keys), err)
	}
	return file.Keys[0]
}

// A new value reaches 50 copies although a host and then the leader are lost in the middle.
func TestRotationOfASecretUnderFaults(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	t.Parallel()
	for _, onChange := range []string{intent.OnChangeRestart, intent.OnChangeSignal} {
		Run(t, Config{Hosts: 7, Seed: 1, Surge: 5}, func(t *testing.T, m *Mesh) {
			m.Form()
			m.setSecret("first-value")
			app := withSecret("db", 50, onChange)
			app.Update.Parallel = 5
			m.Apply(app)
			m.awaitValue("db", 50, "first-value", topology.OutcomeDone)

			m.setSecret("second-value")
			reached := func(n int) {
				m.Await(2*time.Minute, "progress", func(context.Context) error {
					has := slices.DeleteFunc(m.History().Running("db"), func(s Span) bool {
						return m.Host(s.Host).Kernel().Secret(s.Copy, "pw").Loaded != "second-value"
					})
					if len(has) < n || len(has) > n+15 {
						return fmt.Errorf("%d copies have the value", len(has))
					}
					return nil
				})
			}
			reached(10)
			leader := m.Leader()
			m.Hosts[slices.IndexFunc(m.Hosts, func(h *Host) bool { return h != leader })].Crash()
			reached(30)
			m.Leader().Crash()
			m.awaitValue("db", 50, "second-value", topology.OutcomeDone)

			var list []api.Secret
			if err := m.Get(t.Context(), "/v1/secrets", nil, &list); err != nil || fmt.Sprint(list[0].UsedBy) != "[{db 2}]" {
				t.Errorf("%s: the old value is still kept: %+v, %v", onChange, list, err)
			}
		})
	}
}

// A wrong value fails one copy. The old value comes back, and the other copies never stop.
func TestAWrongSecretIsRolledBack(t *testing.T) {
	t.Parallel()
	Run(t, Config{Hosts: 3, Seed: 1, Surge: 1}, func(t *testing.T, m *Mesh) {
		m.Form()
		m.setSecret("good-value")
		single := withSecret("single", 1, intent.OnChangeSignal)
		single.Count, single.Singleton = nil, true
		perHost := withSecret("each", 1, intent.OnChangeSignal)
		perHost.Count, perHost.PerHost = nil, true
		counts := map[string]int{"db": 6, "single": 1, "each": 3}
		m.Apply(withSecret("db", 6, intent.OnChangeRestart), single, perHost)
		for app, count := range counts {
			m.awaitValue(app, count, "good-value", topology.OutcomeDone)
		}
		before := m.History().Spans

		m.setSecret(workloadtest.WrongSecret)
		for app, count := range counts {
			m.awaitValue(app, count, "good-value", topology.OutcomeRolledBack)
		}
		after, hangups := m.History().Spans, map[string]int{}
		for _, s := range after[:len(before)] {
			if hangups[s.Copy.App] += m.Host(s.Host).Kernel().Secret(s.Copy, "pw").Hangups; s.Ended() {
				t.Errorf("%s has stopped", s)
			}
		}
		// One surge copy of db has tried the value. One copy of the others got it, and then the old one.
		if tried := after[len(before):]; len(tried) != 1 || hangups["single"] != 2 || hangups["each"] != 2 {
			t.Errorf("new processes: %v; signals: %v", tried, hangups)
		}
		for _, s := range after[len(before):] {
			m.Await(time.Minute, "the file of the failed copy is gone", func(context.Context) error {
				if got := m.Host(s.Host).Kernel().Secret(s.Copy, "pw"); got.File != "" {
					return fmt.Errorf("%s has %+v", s, got)
				}
				return nil
			})
		}

		for _, h := range m.Hosts { // a new agent neither restarts a reloaded copy nor signals it again
			h.Stop()
			h.Start()
			m.awaitValue("single", 1, "good-value", topology.OutcomeRolledBack)
			m.awaitValue("each", 3, "good-value", topology.OutcomeRolledBack)
		}
		again := 0
		for _, s := range m.History().Running("each") {
			again += m.Host(s.Host).Kernel().Secret(s.Copy, "pw").Hangups
		}
		if again != 2 {
			t.Errorf("%d signals in all", again)
		}
	})
}

// Only voters have the key, and only hosts with a copy have the value. Such a host boots alone.
// The key survives the replacement of all voters.
func TestSecretsReachOnlyVotersAndHostsThatNeedThem(t *testing.T) {
	t.Parallel()
	const value = "canary-in-the-mesh"
	labels := map[string]map[string]string{hostName(2): {"db": "yes"}}
	Run(t, Config{Hosts: 2, Seed: 1, Labels: labels}, func(t *testing.T, m *Mesh) {
		voter, worker := m.Hosts[0], m.Hosts[1]
		worker.voter = "never" // or it gets the key, as the second host of two
		m.Form()
		m.setSecret(value)
		app := withSecret("db", 1, "")
		app.Place.Require = []string{"db == 'yes'"}
		m.Apply(app)
		m.awaitValue("db", 1, value, topology.OutcomeDone)
		key := wrappingKey(t, voter)
		if found := slices.Concat(onDisk(voter, []byte(value)), onDisk(worker, []byte(value)), onDisk(worker, key)); found != nil {
			t.Errorf("a secret is in %v", found)
		}
		if found := onDisk(voter, key); len(found) != 2 || filepath.Base(filepath.Dir(found[1])) != "identity" {
			t.Errorf("the voter has the key in %v", found)
		}
		if _, err := os.Stat(filepath.Join(voter.dataDir(), "secrets.json")); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("a host without a copy stores values: %v", err)
		}

		voter.Crash()
		worker.Crash()
		worker.voter = ""
		worker.Start()
		m.Await(time.Minute, "the copy starts without a voter", func(context.Context) error {
			if running := m.History().Running("db"); len(running) != 1 || worker.Kernel().Secret(running[0].Copy, "pw").Loaded != value {
				return fmt.Errorf("%v", running)
			}
			return nil
		})

		voter.Start()
		voter.removed = true
		removal := m.remove(worker, voter, api.RemoveRequest{})
		if fmt.Sprint(removal.Secrets) != "[{pw false}]" || !bytes.Equal(wrappingKey(t, worker), key) {
			t.Errorf("removal %+v; or the new voter has another key", removal)
		}
		m.Await(time.Minute, "the former voter deletes the key", func(context.Context) error {
			if found := onDisk(voter, key); found != nil {
				return fmt.Errorf("it is in %v", found)
			}
			return nil
		})
	})
}

// A voter that was replaced while it was off deletes the key when it returns.
func TestReplacedVoterDeletesTheSecretsWrappingKeyOnItsReturn(t *testing.T) {
	t.Parallel()
	Run(t, Config{Hosts: 4, Seed: 1}, func(t *testing.T, m *Mesh) {
		m.Form()
		m.setSecret("some-value")
		former := m.Leader()
		key := wrappingKey(t, former)
		former.Crash()
		holders := func(ctx context.Context) error {
			about, err := m.About(ctx)
			if err != nil || len(about.Voters) != 3 || slices.Contains(about.Voters, former.Name) {
				return errors.Join(err, fmt.Errorf("the voters are %v", about.Voters))
			}
			for _, h := range m.Up() {
				if has := onDisk(h, key) != nil; has != slices.Contains(about.Voters, h.Name) {
					return fmt.Errorf("%s has the key: %t; the voters are %v", h.Name, has, about.Voters)
				}
			}
			return nil
		}
		m.Await(10*time.Minute, "another voter", holders)
		former.Start()
		m.Await(2*time.Minute, "the key is deleted", holders)
	})
}
