// Package troublestest provides an example mesh for each kind of trouble, for the tests of everything that prints troubles.
package troublestest

import (
	"slices"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// Well returns three hosts and the app web, which has a copy on h1 and h2, a route, mirrors and backups.
func Well() troubles.Input {
	web := topology.AppStatus{
		App: "web", Kind: intent.KindReplicated, Version: "v1", State: topology.AppSteady, Want: 2, Ready: 2,
		Routes: []topology.RouteStatus{{Route: intent.Route{Name: "shop.test", TLS: intent.TLSAuto}, Until: 1 << 40}},
	}
	in := troubles.Input{Mesh: api.Mesh{Name: "main", Voters: []string{"h1", "h2", "h3"}}}
	for _, name := range in.Mesh.Voters {
		in.Hosts = append(in.Hosts, api.Host{Name: name, Status: "alive", Reporting: true, Ingress: &api.IngressReport{Ready: true}})
	}
	for i, id := range []string{"web/0", "web/1"} {
		host := in.Hosts[i].Name
		web.Copies = append(web.Copies, topology.CopyStatus{ID: id, Host: host, Version: "v1", State: topology.CopyRunning, Ready: true})
		web.Data = append(web.Data, topology.CopyData{
			Copy: id, Host: host, Mirror: &topology.MirrorStatus{Holders: []topology.HolderStatus{{Host: "h3"}}},
			Backup: &topology.BackupStatus{Target: "far", Host: "h3"},
		})
	}
	in.Apps = []topology.AppStatus{web}
	return in
}

// Fail makes a copy unready.
func Fail(st *topology.AppStatus, n int, state topology.CopyState) {
	st.State, st.Ready = topology.AppDegraded, st.Ready-1
	st.Copies[n].State, st.Copies[n].Ready, st.Copies[n].Why = state, false, "exit 1"
}

// Each runs f for each row of troubles.Table, with a mesh that has had that trouble for an hour.
func Each(t *testing.T, now time.Time, f func(t *testing.T, in troubles.Input, want troubles.Trouble)) {
	for _, row := range troubles.Table {
		t.Run(string(row.Kind), func(t *testing.T) {
			in := Well()
			if row.Note {
				in.Hosts[0].Notes = []api.Note{{Kind: row.Kind, Text: "the cause; the remedy"}}
			}
			breakMesh(&in, row.Kind, now)
			breakReflex(&in, row.Kind)
			breakApp(&in, &in.Apps[0], row.Kind, now)
			all := troubles.Diagnose(in, now).All
			i := slices.IndexFunc(all, func(t troubles.Trouble) bool { return t.Kind == row.Kind })
			if i < 0 || all[i].Level != row.Level {
				t.Fatalf("package healthtest has no example of this kind and level: %+v", all)
			}
			f(t, in, all[i])
		})
	}
}

func breakReflex(in *troubles.Input, kind troubles.Kind) {
	t, found := map[troubles.Kind]api.ReflexTrouble{
		troubles.ReflexCritical:    {State: reflexes.TroubleEmitted, Emit: "disk-full", Severity: intent.SeverityCritical},
		troubles.ReflexWarning:     {State: reflexes.TroubleEmitted, Emit: "disk-full", Severity: intent.SeverityWarning},
		troubles.ReflexNotice:      {State: reflexes.TroubleEmitted, Emit: "disk-full", Severity: intent.SeverityNotice},
		troubles.ReflexGaveUp:      {State: reflexes.TroubleGaveUp},
		troubles.ReflexCommonCause: {State: reflexes.TroubleCommonCause},
		troubles.ReflexBlocked:     {State: reflexes.TroubleBlocked},
		troubles.ReflexFailed:      {State: reflexes.TroubleFailed},
		troubles.ReflexTakenBack:   {State: reflexes.TroubleTakenBack},
		troubles.ReflexBlind:       {State: reflexes.TroubleBlind},
		troubles.ReflexUnable:      {State: reflexes.TroubleUnable},
	}[kind]
	t.Reflex, t.Target, t.Why = "disk", "disk:/var", "a reason"
	for i := range in.Hosts {
		if found {
			in.Hosts[i].Reflexes = []api.ReflexTrouble{t}
		}
	}
}

func breakMesh(in *troubles.Input, kind troubles.Kind, now time.Time) {
	m, h := &in.Mesh, &in.Hosts[2]
	switch kind {
	case troubles.AgentSilent:
		in.Fault = &troubles.Fault{Error: "connection refused"}
	case troubles.NoLeader:
		in.Fault = &troubles.Fault{NoLeader: true}
	case troubles.GateShut:
		m.Held, m.GateShut, h.Status, h.Reporting = "a reason", true, "failed", false
	case troubles.MovesHeld:
		m.Held, m.GateShut = "a reason", true
	case troubles.Frozen:
		m.Frozen = &api.Frozen{}
	case troubles.VoterMissing, troubles.HostLost:
		h.Status, h.Reporting = "failed", false
	case troubles.HostCordoned:
		h.Cordon = &api.Cordon{Cause: topology.CordonRule, Why: "battery"}
	case troubles.DataDisk:
		in.Hosts[0].Disk, in.Hosts[0].DiskFull = "disk full", true
	case troubles.TokenExpires:
		m.ExpiringTokens = []api.ExpiringToken{{Operator: "ci", Expires: now.Add(72 * time.Hour)}}
	case troubles.TokenUnconfined:
		m.UnconfinedTokens = []api.UnconfinedToken{{ID: "e747aymk", Operator: "ci"}}
	case troubles.Maintenance:
		h.Maintenance = &topology.MaintenanceStatus{ID: 1, Step: topology.StepReboot, Host: h.Name}
	case troubles.MaintenanceStopped:
		h.Maintenance = &topology.MaintenanceStatus{ID: 1, Step: topology.StepReboot, Host: h.Name, Outcome: topology.MaintenanceFailed}
	case troubles.NotifyFails:
		m.Notifies = []api.NotifyStatus{{Name: "ops", Unsent: 1, Failure: "it answers 500"}}
	case troubles.LiveHeld, troubles.LivePaused:
		m.Live = []api.LiveStatus{{Set: "infra", Paused: kind == troubles.LivePaused, Holds: []topology.Hold{{Kind: topology.HoldFailed, Why: "it panics"}}}}
	case troubles.PowerCut:
		in.Past.Boots = map[string]troubles.HostBootRecord{h.Name: {At: now}}
	case troubles.NoIngress:
		for i := range in.Hosts {
			in.Hosts[i].Ingress = &api.IngressReport{Why: "port 80 is taken"}
		}
	case troubles.PortUnbound:
		for i := range in.Hosts {
			in.Hosts[i].Notes = []api.Note{{Kind: troubles.HostPort, App: "web", Text: "another program has port 53"}}
		}
	case troubles.AddressUnheld:
		m.Addresses = []api.MeshAddress{{Address: "192.0.2.10"}}
	case troubles.TargetCheck:
		m.BackupChores = []api.BackupChore{{Target: "far", Kind: topology.ChoreCheck, Why: "wrong password", LateSince: now.Add(-time.Hour)}}
	case troubles.SecretsUnsaved:
		m.UnsavedSecrets = []string{"app-key"}
	case troubles.MeshBackupLate:
		m.BackupChores = []api.BackupChore{{Target: "far", Kind: topology.ChoreMesh, Why: "wrong password", LateSince: now.Add(-time.Hour)}}
	}
}

func breakApp(in *troubles.Input, web *topology.AppStatus, kind troubles.Kind, now time.Time) {
	since, route, data := now.Add(-time.Hour), &web.Routes[0], &web.Data[0]
	switch kind {
	case troubles.AppDown:
		Fail(web, 1, topology.CopyBackoff)
		fallthrough
	case troubles.AppShort:
		Fail(web, 0, topology.CopyBackoff)
	case troubles.AppUnknown:
		for i := range web.Copies {
			Fail(web, i, topology.CopyRunning)
			web.Copies[i].Presumed, web.Copies[i].Why = true, "host "+web.Copies[i].Host+" has not reported lately"
		}
	case troubles.AppUnreachable:
		web.UnreachableFrom = []string{"h3"}
	case troubles.CopyFails:
		web.Copies[0].LeftOutBy = []string{"h1", "h3"}
	case troubles.Crashes:
		web.Copies[0].Crashes = 4
	case troubles.JobKeepsFailing:
		web.Kind, web.FailedRuns, web.Last = intent.KindSchedule, 3, &topology.RunStatus{Outcome: topology.RunFailed, Why: "exit 1"}
	case troubles.AppCertificate:
		route.AppUntil = since.Unix()
	case troubles.NoneSelected:
		web.Service = &topology.ServiceStatus{Selected: []string{"primary"}, UnselectedSince: since}
	case troubles.AppAstray:
		web.State = topology.AppDegraded
	case troubles.VersionHeld:
		web.State, web.Rollout = topology.AppHeld, topology.Rollout{Reason: "exit 1", Outcome: topology.OutcomeHeld}
	case troubles.DataChanged:
		web.State, web.Rollout = topology.AppHeld, topology.Rollout{Reason: "exit 1", Outcome: topology.OutcomeHeld}
		web.ChangedData = "to go forward, fix the cause and apply again"
	case troubles.DataMissing:
		data.Missing, data.MissingVolume = true, "data"
	case troubles.DataOlder:
		data.Loss, data.FoundOlder = "the files of h1 were older than the mesh's record", true
	case troubles.VersionWaits:
		web.State, web.AwaitedJob = topology.AppHeld, "migrate"
	case troubles.SlowStart:
		Fail(web, 0, topology.CopyRunning)
		web.State, web.Copies[0].SlowStart, web.Copies[0].Why = topology.AppRolling, true, "connection refused"
	case troubles.RollingBack:
		web.State, web.Rollout = topology.AppRolling, topology.Rollout{Failed: "v2", Reason: "exit 1"}
	case troubles.RolledBack:
		web.Rollout = topology.Rollout{Failed: "v2", Reason: "exit 1", Outcome: topology.OutcomeRolledBack}
	case troubles.JobFails:
		web.Kind, web.State = intent.KindOnce, topology.AppDegraded
	case troubles.JobHangs:
		web.Kind, web.State, web.Skipped = intent.KindSchedule, topology.AppDegraded, 1
	case troubles.StoppedByReflex:
		web.Copies = append(web.Copies, topology.CopyStatus{ID: "web/9", Host: "h1", State: topology.CopyStopped, StoppedBy: "bad-settings"})
	case troubles.NeedsStopped:
		web.Needs = []string{"db"}
		in.Apps = append(in.Apps, topology.AppStatus{App: "db", State: topology.AppStopped})
	case troubles.Restarted:
		in.Past.Restarts = map[string][]troubles.Restart{"web/0": {{At: now}}}
	case troubles.QuorumOnOneHost:
		web.Quorum = &topology.QuorumStatus{MinReady: 2, Crowded: "web/0", CrowdedHost: "h1", Spare: "h2"}
	case troubles.BackupPartial:
		web.WithoutBackup = []string{"/srv/uploads"}
	case troubles.MountHome:
		web.NewMountHome = "/srv/uploads"
	case troubles.ExposedToWorker:
		web.ExposedTo = "h2"
	case troubles.PortOpen:
		web.KeptOpen.Ports = []string{"http"}
	case troubles.RouteOpen:
		web.KeptOpen.Routes = []string{"grafana.internal"}
	case troubles.ImageOnHostNetwork:
		web.KeptHostNetwork = true
	case troubles.OneHost:
		web.OneHost = "h1"
	case troubles.Connections:
		web.Notes = []string{"it listens on loopback"}
	case troubles.RequestsFail:
		web.Failing = &topology.Failing{Version: "v1", Seconds: 3600, Requests: 210, Failed: 210, Hosts: []string{"h1"}}
	case troubles.NoCertificate:
		route.Failing, route.Until = since.Unix(), 0
	case troubles.CertificateEnds:
		route.Failing, route.Until = since.Unix(), now.Add(24*time.Hour).Unix()
	case troubles.CertificateRenewal:
		route.Failing = since.Unix()
	case troubles.MirrorLate, troubles.MirrorShort:
		data.Mirror.Late, data.Mirror.LateSince, data.Mirror.Short = true, since, kind == troubles.MirrorShort
	case troubles.MirrorPause:
		data.Mirror.LongPauseMS, data.Mirror.MaxPauseMS = 1300, 2000
	case troubles.MirrorApart:
		data.Mirror.Apart = "a round needs a pause of 2.4s"
	case troubles.MirrorUnfit:
		data.Mirror.Holders = []topology.HolderStatus{{Host: "box3", Lacks: `the user "shop"`}}
	case troubles.BackupLate:
		data.Backup.Late, data.Backup.LateSince, data.Backup.Why = true, since, "wrong password"
	case troubles.ProofFailed:
		data.Backup.Proof = topology.ProofStatus{Failed: since, Why: "its check fails"}
	case troubles.ProofSkipped:
		data.Backup.Proof = topology.ProofStatus{Skipped: "it needs other apps"}
	case troubles.RestoreFailed:
		data.Stayed, data.RestoreFailed = "to h1: a pack is damaged", true
	case troubles.WritesLost:
		data.Loss = "it started from its mirror"
	}
}
