package state_test

import (
	"bytes"
	"reflect"
	"slices"
	"strings"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

// The tag omitzero omits a struct that holds a nil list, and stores one that holds an empty list
// as {}, which is read as nil. Apply must therefore leave such a list nil when it removes the last
// element. emptiedLists holds, for each such field, commands that leave its lists empty.
func emptiedLists() map[string][]Command {
	digest := "sha256:" + strings.Repeat("1", 64)
	web := intent.App{Name: "web", Run: intent.Run{Command: []string{"/bin/web"}}}.WithDefaults()
	web.Place = intent.Place{Require: []string{}, Prefer: []string{}, Hosts: []string{}, Avoid: []string{}}
	noLabels := []Command{
		{EnrolHost: &EnrolHost{Name: "last", ID: "id-last"}},
		{RecordLabels: &RecordLabels{Hosts: []HostLabels{{Host: "last", ID: "id-last", Labels: map[string]string{}}}}},
	}
	withPort := func(p intent.Port) Command {
		app := web
		app.Ports = map[string]intent.Port{"http": p}
		return Command{PutIntents: &PutIntents{Intents: intent.Intents{Apps: []intent.App{app}}}}
	}
	return map[string][]Command{
		"state.App.KeptOpen":      {withPort(intent.Port{}), {SetLevel: &RaiseFeatureLevel{Level: WriterLevel}}, withPort(intent.Port{Clients: intent.ClientsPrivate})},
		"state.Host.Labels":       noLabels,
		"state.HostLabels.Labels": noLabels,
		"state.stateSnapshot.Images": {
			{NameImage: &NamedImage{Name: "web", Digest: digest, Layers: map[string][]string{"amd64": {digest}}}},
			{NameImage: &NamedImage{Name: "web"}},
		},
		"state.NamedImage.Owner": {
			{NameImage: &NamedImage{Name: "web", Digest: digest, Layers: map[string][]string{"amd64": {digest}}, Owner: Rights{Apps: []string{}}}},
		},
		"state.stateSnapshot.Signing": {
			{SetSigning: &SetSigning{Trust: &SigningKey{Name: "a", Key: "key"}}},
			{SetSigning: &SetSigning{Distrust: "a"}},
		},
		"state.Trust.Rotation": {
			{RotateGossip: &RotateGossipKey{Key: make([]byte, GossipKeyBytes)}},
			{RotateGossip: &RotateGossipKey{After: 1}},
			{RotateGossip: &RotateGossipKey{After: 2}},
		},
		"state.TokenTerms.Rights": {
			{PutToken: &PutToken{ID: "t", Role: "host", Hash: []byte{1}, Terms: &TokenTerms{Uses: 1, Rights: Rights{Apps: []string{}}}}},
		},
		"state.ProgramSpec.Rights": {
			{
				PutProgram: &PutProgram{
					Spec: ProgramSpec{
						Set: "infra", Binaries: map[string]string{"amd64": digest},
						Limits: intent.LiveLimits{}.WithDefaults(), Rights: Rights{Apps: []string{}},
					},
				},
			},
		},
		"state.stateSnapshot.Maintenance": {
			{EnrolHost: &EnrolHost{Name: "last", ID: "id-last"}},
			{BeginMaintenance: &BeginMaintenance{Step: StepReboot, Hosts: []string{"last"}, Timeout: intent.Minute, Packages: []AgentPackage{}}},
		},
		"intent.App.Place": {{PutIntents: &PutIntents{Intents: intent.Intents{Apps: []intent.App{web}}}}},
	}
}

func TestEmptiedListsSurviveASnapshot(t *testing.T) {
	for field, commands := range emptiedLists() {
		t.Run(field, func(t *testing.T) {
			w := newWorld(t)
			for i, c := range commands {
				w.Must(c)
				data := SnapshotOf(t, w.State)
				back, err := Read(bytes.NewReader(data))
				if err != nil {
					t.Fatal(err)
				}
				if !bytes.Equal(data, SnapshotOf(t, back)) {
					t.Errorf("after command %d, the snapshot differs when read and written again", i)
				}
			}
		})
	}
}

// Each stored omitzero struct that holds a list or map has a case in emptiedLists.
func TestEveryOmitzeroStructWithAListHasASnapshotRoundTripCase(t *testing.T) {
	var holdsList func(reflect.Type) bool
	holdsList = func(typ reflect.Type) bool {
		if typ.Kind() != reflect.Struct {
			return typ.Kind() == reflect.Slice || typ.Kind() == reflect.Map
		}
		return slices.ContainsFunc(slices.Collect(typ.Fields()), func(f reflect.StructField) bool { return holdsList(f.Type) })
	}
	cases := emptiedLists()
	StoredFields(t, func(name string, f reflect.StructField) {
		if strings.Contains(f.Tag.Get("json"), ",omitzero") && holdsList(f.Type) && cases[name] == nil {
			t.Errorf("%s is omitzero and holds a list: add commands that empty the list to emptiedLists", name)
		}
	})
}

// A voter of release 0.2 writes "images": {} after the last named image is removed.
func TestSnapshotWithEmptyImagesOpens(t *testing.T) {
	s := newWorld(t).State
	im := s.Image()
	im.Images.Named = []NamedImage{}
	var old bytes.Buffer
	if err := im.Write(&old); err != nil {
		t.Fatal(err)
	}
	back, err := Read(&old)
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(SnapshotOf(t, back), SnapshotOf(t, s)) {
		t.Error("the state differs from one that never had images")
	}
}
