package state_test

import (
	"slices"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

func workerJoin(name, token string) Command {
	c := joinOf(name, token)
	c.EnrolHost.Worker = true
	return c
}

// workerWorld has the host h1, the worker w1, and the tokens all and workers.
func workerWorld(t *testing.T) *world {
	w := newWorld(t)
	w.Must(Command{SetLevel: &RaiseFeatureLevel{Level: Level}})
	w.Must(putToken("all", TokenTerms{}))
	w.Must(putToken("workers", TokenTerms{Worker: true}))
	w.Must(joinOf("h1", "all"))
	w.Must(workerJoin("w1", "workers"))
	return w
}

func plainApp(name string) intent.App {
	return intent.App{Name: name, Count: new(1), Run: intent.Run{Command: []string{"sleep"}}}
}

func TestWorkerFlagSurvivesARestore(t *testing.T) {
	w := workerWorld(t)
	w.Must(workerJoin("w1", "workers"))
	w.Refuse(RejectConflict, joinOf("w1", "all"))
	w.Refuse(RejectConflict, workerJoin("h1", "workers"))
	w.Refuse(RejectInvalid, joinOf("w2", "workers"))
	w.Must(Command{Restore: new(w.State.ToRestoreCommand())})
	if h, _ := w.State.Host("w1"); !h.Worker {
		t.Errorf("after a restore: %+v", h)
	}
}

func TestWorkerCannotTakeATrustedHostsName(t *testing.T) {
	w := workerWorld(t)
	w.Must(putIngress(&intent.Ingress{Hosts: []string{"edge"}}))
	w.Must(Command{RemoveHost: &RemoveHost{Name: "h1", ID: "id-h1"}})
	w.Must(Command{RemoveHost: &RemoveHost{Name: "w1", ID: "id-w1"}})
	anew := func(name, token string) Command {
		return Command{EnrolHost: &EnrolHost{Name: name, ID: "new-" + name, Token: token, Worker: true}}
	}
	w.Must(anew("w1", "workers"))
	for _, name := range []string{"edge", "h1"} {
		w.Refuse(RejectConflict, anew(name, "workers"))
		w.Must(putToken(name, TokenTerms{Worker: true, Host: name}))
		w.Must(anew(name, name))
	}
}

func TestIngressRunsOnAWorkerOnlyIfItsHostListNamesIt(t *testing.T) {
	w := workerWorld(t)
	web := appWithRoutes("web", intent.Route{Name: "web.example", TLS: intent.TLSOff})
	for want, in := range map[string]*intent.Ingress{"h1": {}, "w1": {Hosts: []string{"w1"}}} {
		w.Must(putIngress(in, web))
		if got := IngressHosts(w.State); !slices.Equal(got, []string{want}) || (w.State.AssignmentsOf("w1").Ingress != nil) != (want == "w1") {
			t.Errorf("with %+v the ingress runs on %v", in, got)
		}
	}
}

func TestWorkerReportsAreRestrictedToTheirOwnHost(t *testing.T) {
	w := workerWorld(t)
	w.Put(plainApp("own"), plainApp("former"), plainApp("other"))
	w.Must(place(w, "own", 0, "w1"))
	w.Must(place(w, "former", 0, "w1"))
	w.Must(place(w, "other", 0, "h1"))
	w.Must(Command{DeleteApp: &DeleteApp{Name: "former"}})
	said := HostObs{
		HostFacts: HostFacts{Labels: map[string]string{LabelWorker: "false"}},
		Copies:    map[CopyKey]CopyObs{{App: "own"}: {}, {App: "former"}: {}, {App: "other"}: {}}, Ingress: true, OwnsAddress: true, Trials: map[string]TrialObs{"other": {}},
		ReflexFacts: ReflexFacts{Wants: []string{"192.0.2.1"}},
	}
	obs := Observations{Hosts: map[string]HostObs{"h1": said, "w1": said}}
	SanitizeWorkerReports(w.State, obs)
	o := obs.Hosts["w1"]
	if _, other := o.Copies[CopyKey{App: "other"}]; other || len(o.Copies) != 2 ||
		o.Labels[LabelWorker] != "true" || o.Ingress || o.OwnsAddress || len(o.Trials)+len(o.Wants) > 0 {
		t.Errorf("the worker: %+v", o)
	}
	if o := obs.Hosts["h1"]; len(o.Copies) != 3 || o.Labels[LabelWorker] != "false" || len(o.Wants) != 1 {
		t.Errorf("the other host: %+v", o)
	}
}

// TestQuorumRecoveryDistrustsWorkerAssignments gives two workers assignments that the log lacks.
func TestQuorumRecoveryDistrustsWorkerAssignments(t *testing.T) {
	w := workerWorld(t)
	w.Put(plainApp("kept"), plainApp("gone"))
	w.Must(place(w, "kept", 0, "w1"))
	w.Must(place(w, "gone", 0, "w1"))
	log := w.State
	w.Must(workerJoin("w2", "workers"))
	w.Must(Command{DeleteApp: &DeleteApp{Name: "gone"}})
	w.Put(plainApp("unknown"))
	w.Must(place(w, "unknown", 0, "w2"))
	h1, _ := log.Host("h1")
	c := QuorumRecovery{Index: log.Revision(), Survivors: []Survivor{survivorOf(log, h1)}}
	for _, h := range w.State.Hosts()[1:] {
		said := survivorOf(w.State, h)
		said.Worker, said.Assignments.Revoked, said.Assignments.Reflexes = true, []string{h1.ID}, []intent.Reflex{{Name: "unknown"}}
		c.Survivors = append(c.Survivors, said)
	}
	s, _, err := log.RebuildAfterQuorumLoss(c)
	if err != nil {
		t.Fatal(err)
	}
	_, declared := s.App("unknown")
	w2, _ := s.Host("w2")
	if placed := s.Placements(); declared || len(s.Reflexes()) > 0 || len(s.Hosts()) != 3 || !w2.Worker || len(placed) != 1 || placed[0].App != "kept" {
		t.Errorf("hosts %+v, copies %+v, reflexes %+v", s.Hosts(), placed, s.Reflexes())
	}
}
