package rights

import (
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

func TestBackupIsRestoredToAWorkerOnlyIfAFullOperatorNamesIt(t *testing.T) {
	w := latestWorld(t)
	w.Enrol("h1")
	w.Must(state.Command{EnrolHost: &state.EnrolHost{Name: "w1", ID: "id-w1", Worker: true}})
	all, db := asOperator(w, "all", topology.Rights{}), asOperator(w, "db", topology.Rights{Apps: []string{"db"}})
	for _, c := range []struct {
		by                  Caller
		host, named, target string
		allowed             bool
	}{
		{db, "h1", "", "s3", true},
		{db, "w1", "", "", true}, // from a mirror
		{db, "w1", "w1", "s3", false},
		{all, "w1", "", "s3", false},
		{all, "w1", "w1", "s3", true},
	} {
		move := state.MoveCopy{App: "db", Host: c.host, Source: state.Source{Target: c.target}}
		if err := c.by.CheckRestoreHost(w.State, move, c.named); (err == nil) != c.allowed {
			t.Errorf("%s to %+v, named %q: %v", c.by.Rights(), move, c.named, err)
		}
	}
}
