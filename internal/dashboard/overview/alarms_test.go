package overview

import (
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

func TestAlarmKeyIsStableWhenItsTextChanges(t *testing.T) {
	web := topology.AppStatus{
		App: "web", State: topology.AppDegraded, Want: 1, Copies: []topology.CopyStatus{{ID: "web/0", Host: "h1", State: topology.CopyBackoff}},
	}
	held, failedTwice, short, starting := web, web, web, web
	held.State, held.Rollout.Reason, held.Version = topology.AppHeld, "it exits", "v2"
	failedTwice.Rollout.Failed, failedTwice.Rollout.Reason = "v2", "it exits"
	short.Ready, short.Want = 1, 2
	starting.State, starting.Copies = topology.AppRolling, nil
	alarms := func(st topology.AppStatus, hosts ...api.Host) troubles.Alarms {
		in := Input{Apps: []topology.AppStatus{st}, Hosts: hosts}
		return troubles.Diagnose(in.healthInput(), time.Now()).Alarms(troubles.Critical)
	}
	texts := map[string]bool{}
	for _, st := range []topology.AppStatus{web, held, failedTwice} {
		got := alarms(st).List
		if len(got) != 1 || got[0].Key != "app/web" || got[0].Planned {
			t.Fatalf("%s: %+v", st.State, got)
		}
		texts[got[0].Why] = true
	}
	if len(texts) < 2 {
		t.Errorf("the words did not change: %v", texts)
	}
	if got := alarms(short); len(got.List)+len(got.Pending) > 0 {
		t.Errorf("a warning: %+v", got)
	}
	if got := alarms(starting); len(got.List) > 0 || !got.Pending["app/web"] {
		t.Errorf("an app that starts: %+v", got)
	}
	for host, want := range map[string]bool{"h1": true, "h2": false} {
		var m topology.MaintenanceStatus
		m.ID, m.Host = 1, host
		if got := alarms(web, api.Host{Name: host, Maintenance: &m}).List; got[0].Planned != want {
			t.Errorf("during a reboot of %s: %+v", host, got)
		}
	}
}
