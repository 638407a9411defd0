package state_test

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func (w *world) untold() (list []string) {
	for _, f := range w.State.UnpublishedEvents(0) {
		switch {
		case f.Removed != nil:
			list = append(list, fmt.Sprintf("%s removed, left %v, by %s", f.Removed.Name, f.Removed.Left, f.By))
		default:
			list = append(list, fmt.Sprintf("%s %q -> %q by %s", f.Setting.Setting, f.Setting.From, f.Setting.To, f.By))
		}
	}
	return list
}

// Facts that cannot be derived from the state stay in the outbox until a leader publishes
// them.
func TestOutboxKeepsEventsUntilPublished(t *testing.T) {
	w := newWorld(t)
	w.Enrol("h1", "h2", "h3")
	w.Must(Command{Told: &AckPublishedEvents{Index: w.Index}})
	w.Must(Command{By: "local", Rebalance: &SetRebalance{Rebalance: DefaultRebalance()}})
	w.Must(Command{By: "local", Rebalance: &SetRebalance{Rebalance: DefaultRebalance()}}) // unchanged
	w.Must(Command{By: "operator/ann", SetSigning: &SetSigning{Trust: &SigningKey{"release", "key r"}}})
	w.Must(Command{By: "operator/ann", SetSigning: &SetSigning{Require: new(true)}})
	w.Must(Command{By: "local", RemoveHost: &RemoveHost{Name: "h2", ID: "id-h2", Unproved: []string{"files"}}})
	third := w.State.UnpublishedEvents(0)[2].Index
	w.Must(Command{RemoveHost: &RemoveHost{Name: "h3", ID: "id-h3", Left: true}})
	want := []string{
		`rebalance "off" -> "10/10m" by local`, `keys "" -> "release key r" by operator/ann`, `signatures "optional" -> "required" by operator/ann`,
		"h2 removed, left false, by local", "h3 removed, left true, by ",
	}
	if got := w.untold(); !slices.Equal(got, want) {
		t.Fatalf("untold:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	back, err := Read(bytes.NewReader(SnapshotOf(t, w.State)))
	if err != nil || len(back.UnpublishedEvents(0)) != len(want) || back.UnpublishedEvents(0)[3].Removed.Unproved[0] != "files" {
		t.Fatalf("after a restart: %+v, %v", back.UnpublishedEvents(0), err)
	}
	revision := w.State.Revision()
	w.Must(Command{Told: &AckPublishedEvents{Index: third}})
	if got := w.untold(); !slices.Equal(got, want[3:]) || w.State.Revision() != revision {
		t.Errorf("once some are told: %v, at revision %d, before %d", got, w.State.Revision(), revision)
	}
	w.Must(Command{Told: &AckPublishedEvents{Index: w.Index}})
	w.Must(Command{SetSigning: &SetSigning{Require: new(false)}})
	w.Must(Command{SetSigning: &SetSigning{Distrust: "release"}})
	if got := w.untold(); !slices.Equal(got, []string{`signatures "required" -> "optional" by `, `keys "release key r" -> "" by `}) {
		t.Errorf("%v", got)
	}
	for range MaxOutbox {
		w.Must(Command{SetSigning: &SetSigning{Trust: &SigningKey{"a", "key a"}}})
		w.Must(Command{SetSigning: &SetSigning{Distrust: "a"}})
	}
	list := w.State.UnpublishedEvents(0)
	if n := len(list); n != MaxOutbox+1 || list[0].Missed != MaxOutbox+2 || list[0].Index >= list[1].Index {
		t.Errorf("%d facts are kept, at most %d, and the first is %+v", n, MaxOutbox, list[0])
	}
	if _, err := Read(bytes.NewReader(SnapshotOf(t, w.State))); err != nil {
		t.Error(err)
	}
	w.Must(Command{Told: &AckPublishedEvents{Index: list[0].Index - 1}})
	if w.State.UnpublishedEvents(0)[0].Missed == 0 {
		t.Error("what was not kept is told by what was told before it")
	}
	w.Must(Command{Told: &AckPublishedEvents{Index: w.Index}})
	if !w.State.OutboxEmpty() {
		t.Errorf("left to tell: %+v", w.State.UnpublishedEvents(0))
	}
	w.Refuse(RejectInvalid, Command{By: strings.Repeat("x", 1000), Rebalance: &SetRebalance{}})
}
