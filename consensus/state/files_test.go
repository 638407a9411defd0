package state_test

import (
	"strings"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func withFile(f intent.File) func(*intent.App) {
	return func(a *intent.App) { a.Files = map[string]intent.File{"/etc/a": f} }
}

func TestChangedFileReloadsOrRestartsTheCopyAsItsSettingsSay(t *testing.T) {
	w := newWorld(t)
	w.Enrol("h1")
	roll := func(f intent.File) Placement {
		w.Put(NewApp("db", 1, withFile(f)))
		return w.roll("db", "h1")
	}
	started := roll(intent.File{Content: "1"}).Generation
	if p := roll(intent.File{Content: "2", OnChange: intent.OnChangeNone}); p.Reload != (Reload{Since: started}) {
		t.Errorf("none: %+v", p)
	}
	if p := roll(intent.File{Source: digestOf("1"), OnChange: intent.OnChangeSignal}); p.Reload != (Reload{Since: started, Signal: p.Generation}) {
		t.Errorf("signal: %+v", p)
	}
	for _, f := range []intent.File{{Content: "3"}, {Writable: true, OnChange: intent.OnChangeNone}} {
		if p := roll(f); p.Reload != (Reload{}) {
			t.Errorf("%+v: %+v", f, p)
		}
	}
}

func TestFileSourcesMustBeSignedWithTheSameKeyAsTheAppsPackage(t *testing.T) {
	w := signingWorld(t)
	w.trust("other", "key o")
	put := putting(NewApp("web", 1, packaged(digestOf("1")), withFile(intent.File{Source: digestOf("2")})))
	refused := func(want string) {
		t.Helper()
		if why := w.Refuse(RejectConflict, put); !strings.Contains(why, want) {
			t.Errorf("want %q in: %s", want, why)
		}
	}
	w.sign(digestOf("1"), "key r")
	refused(digestOf("2"))
	w.sign(digestOf("2"), "key o")
	refused("with one key")
	w.sign(digestOf("2"), "key r")
	w.Must(put)
	w.roll("web", "h1")
	if sig, err := w.State.AssignmentsOf("h1").SignatureToVerify(digestOf("2")); err != nil || sig == nil || sig.Key != "key r" {
		t.Errorf("the host admits the source by %+v: %v", sig, err)
	}
}
