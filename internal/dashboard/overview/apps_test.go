package overview

import (
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

func TestAppsOfAProjectStayTogether(t *testing.T) {
	apps := []App{
		{Name: "blog-web", Project: "blog", Level: troubles.Well}, {Name: "db", Project: "shop", Level: troubles.Well},
		{Name: "mail", Level: troubles.Well}, {Name: "web", Project: "shop", Level: troubles.Critical},
	}
	sortApps(apps)
	var got []string
	for _, a := range apps {
		got = append(got, a.Name)
	}
	if want := "web db mail blog-web"; strings.Join(got, " ") != want {
		t.Errorf("the order is %v, want %s", got, want)
	}
}

func TestAnAppThatRunsNothingIsNotCountedAsWell(t *testing.T) {
	in := wellMesh(3, 3)
	in.Apps[0].Want, in.Apps[0].Ready, in.Apps[0].Copies = 0, 0, nil
	in.Apps[1].Want, in.Apps[1].Ready, in.Apps[1].Copies, in.Apps[1].Kind = 0, 0, nil, intent.KindSchedule
	if got, want := Build(in, now).Headline, "2 of 3 apps are well; 1 is stopped."; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestACopyCanBeStartedAsSoonAsItsStopIsAccepted(t *testing.T) {
	for _, tc := range []struct {
		status topology.CopyStatus
		want   bool
	}{
		{topology.CopyStatus{State: topology.CopyStopped}, true},
		{topology.CopyStatus{State: topology.CopyLost, Stop: topology.StopConfirmed}, true},
		{topology.CopyStatus{State: topology.CopyLost}, false},
		{topology.CopyStatus{State: topology.CopyStopped, Done: true}, false},
	} {
		if got := newCopy(tc.status).Stopped; got != tc.want {
			t.Errorf("%+v: stopped is %v", tc.status, got)
		}
	}
}
