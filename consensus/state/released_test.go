package state_test

import (
	"crypto/sha256"
	"encoding/json"
	"flag"
	"fmt"
	"hash"
	"math/rand/v2"
	"os"
	"strings"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

var recordLineages = flag.Bool("record", false, "write testdata/released.txt; only in a checkout of release 0.3")

// TestReplayedCommandsMatchTheEarlierRelease replays seeded histories of all kinds of declarations. Each
// result, rejection, preview and snapshot must be that of release 0.3: voters of both releases agree.
func TestReplayedCommandsMatchTheEarlierRelease(t *testing.T) {
	var got []string
	for seed := range uint64(100) {
		h := declarer{World: NewWorld(t), Rand: rand.New(rand.NewPCG(seed, 0)), sum: sha256.New()}
		h.Must(Command{SetLevel: &RaiseFeatureLevel{Level: 7}})
		h.Must(Command{PutSecret: &PutSecret{Name: "a", Value: SecretValue{Version: 1, ID: "id", Key: "key", Sealed: []byte("sealed")}}})
		saved := h.save()
		for range 60 {
			if h.step(saved); h.IntN(10) == 0 {
				saved = h.save()
			}
		}
		got = append(got, fmt.Sprintf("%d: %d changed, %d rejected, %.8x", seed, h.changed, h.rejected, h.sum.Sum(nil)))
	}
	const file = "testdata/released.txt"
	if *recordLineages {
		if err := os.WriteFile(file, []byte(strings.Join(got, "\n")), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	for i, want := range strings.Split(string(text), "\n") {
		if got[i] != want {
			t.Errorf("got history %s, want %s", got[i], want)
		}
	}
}

type declarer struct {
	*World
	*rand.Rand
	sum               hash.Hash
	changed, rejected int
}

// save returns the restore that the earlier release proposes, whose apps are as they were stored.
func (h *declarer) save() Restore {
	saved := h.State.ToRestoreCommand()
	saved.Apps = h.State.Apps()
	return saved
}

func (h *declarer) pick(list ...string) string { return list[h.IntN(len(list))] }

func (h *declarer) name() string {
	if h.IntN(60) == 0 {
		return "No Name"
	}
	return h.pick("a", "b", "c", "d", "e", "f", "g", "h", "i", "j")
}

func (h *declarer) secret() string { return h.pick("a", "a", "a", "a", "a", "a", "a", "a", "none") }

func (h *declarer) intents() (in intent.Intents) {
	for range h.IntN(5) {
		switch name, variant := h.name(), h.pick("x", "y"); h.IntN(6) {
		case 0:
			app := intent.App{Name: name, Run: intent.Run{Command: []string{"/" + variant}}}
			if h.IntN(3) == 0 {
				app.Volumes = map[string]intent.Volume{"data": {Backup: &intent.Backup{To: h.name()}}}
			}
			in.Apps = append(in.Apps, app)
		case 1:
			in.Reflexes = append(in.Reflexes, intent.Reflex{Name: name, When: variant, Act: []intent.Action{{Op: "emit", Target: "x"}}})
		case 2:
			in.Senses = append(in.Senses, intent.Sense{Name: name, Command: []string{"/" + variant}})
		case 3:
			in.BackupTargets = append(in.BackupTargets, intent.BackupTarget{Name: name, Repository: "/" + variant, Password: h.secret()})
		case 4:
			in.Notifies = append(in.Notifies, intent.Notify{Name: name, URL: "https://" + variant}, intent.Notify{Name: h.name(), URLSecret: h.secret()})
		case 5:
			in.Ingress = &intent.Ingress{Email: variant}
		}
	}
	return h.State.FillInComputedFields(Command{PutIntents: &PutIntents{Intents: in.Normalize()}}).PutIntents.Intents
}

func (h *declarer) note(values ...any) {
	if err := json.NewEncoder(h.sum).Encode(values); err != nil {
		h.T.Fatal(err)
	}
}

func (h *declarer) step(saved Restore) {
	put := PutIntents{Intents: h.intents(), Set: h.pick("", "one", "two"), Prune: h.IntN(4) == 0, Expect: map[string]uint64{}}
	for _, key := range KeysOf(put.Intents) {
		set, exists := h.State.SetOf(key)
		put.Expect[key] = h.State.LastModifiedIndex(key) + uint64(h.IntN(40)/39)
		h.note(key, set, exists)
	}
	h.note(Changes(h.State, put), RestoreChanges(h.State, saved), h.State.DeclarationsInSet(put.Set))
	c, name := Command{PutIntents: &put}, h.name()
	if others := []Command{
		{DeleteApp: &DeleteApp{Name: name}}, {DeleteReflex: &DeleteReflex{Name: name}}, {DeleteSense: &DeleteSense{Name: name}},
		{DeleteTarget: &DeleteTarget{Name: name}}, {DeleteNotify: &DeleteNotify{Name: name}}, {DeleteIngress: &DeleteIngress{}}, {Restore: &saved},
	}; h.IntN(3) == 0 {
		c = others[h.IntN(len(others))]
	}
	res := h.Apply(c)
	if res.Err != nil {
		h.rejected++
	} else if res.Changed {
		h.changed++
	}
	h.note(res.Revision, res.Changed, res.Err)
	if err := h.State.Write(h.sum); err != nil {
		h.T.Fatal(err)
	}
}
