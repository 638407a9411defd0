package decide

import (
	"reflect"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
)

func TestHostLabelsSurviveALeaderChange(t *testing.T) {
	d := newDesk(t, intent.LiveLimits{})
	d.Must(state.Command{SetLevel: &state.RaiseFeatureLevel{Level: state.Level}})
	paris, reads := map[string]string{"site": "paris"}, []intent.Read{{Topic: intent.TopicLabel, Name: "site"}}
	d.obs.Hosts["h1"] = state.HostObs{Reported: true, HostFacts: state.HostFacts{Labels: paris}}
	d.obs.Hosts["h3"] = state.HostObs{Reported: true, HostFacts: state.HostFacts{Labels: map[string]string{"site": strings.Repeat("x", maxLabelBytes)}}}
	if c, ok := ChangedLabels(d.State, d.obs, []intent.Read{{Topic: intent.TopicHosts}}); ok {
		t.Errorf("no label is read, and the command is %+v", c)
	}
	c, _ := ChangedLabels(d.State, d.obs, reads)
	d.Must(state.Command{RecordLabels: &c})
	for _, obs := range []state.Observations{d.obs, {}} {
		if c, ok := ChangedLabels(d.State, obs, reads); ok {
			t.Errorf("nothing has changed, and the command is %+v", c)
		}
	}
	view := Restrict(BuildMeshView(MeshViewInputs{State: d.State}), reads)
	for host, want := range map[string]map[string]string{"h1": paris, "h2": {}, "h3": nil} {
		if got := view.Hosts[host]; got.State != intent.HostLost || !reflect.DeepEqual(got.Labels, want) {
			t.Errorf("%s is %#v, want the labels %#v", host, got, want)
		}
	}
}
