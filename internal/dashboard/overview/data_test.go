package overview

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

// dataMesh has the app db on h1, with a mirror on h2, an older one on h3, and a backup.
func dataMesh() (Input, *topology.CopyData) {
	in, taken := wellMesh(4, 0), now.Add(-10*time.Second)
	in.Apps = []topology.AppStatus{{
		App: "db", State: topology.AppSteady, Want: 1, Ready: 1,
		Copies: []topology.CopyStatus{{ID: "db/0", Host: "h1", State: topology.CopyRunning, Ready: true}},
		Data: []topology.CopyData{{
			Copy: "db/0", Host: "h1",
			Mirror: &topology.MirrorStatus{Taken: taken, Host: "h2", MayLoseMS: 39_001, Holders: []topology.HolderStatus{
				{Host: "h3", Taken: taken.Add(-5 * time.Minute)}, {Host: "h2", Taken: taken}, {Host: "h4"}, {Host: "h1", Taken: now},
			}},
			Backup: &topology.BackupStatus{Target: "nas", Taken: now.Add(-2 * time.Hour)},
		}},
	}}
	return in, &in.Apps[0].Data[0]
}

// advise returns a leader's recovery of db/0 with one remedy.
func advise(action topology.RemedyAction, host string) topology.Recovery {
	return topology.Recovery{Remedies: []topology.Remedy{{Action: action, Copy: topology.CopyKey{App: "db"}, Host: host}}}
}

func planning(r topology.Recovery) func(*topology.CopyData, *topology.Preview) {
	return func(_ *topology.CopyData, p *topology.Preview) {
		p.Recoveries = map[string]topology.Recovery{"db/0": r}
	}
}

func TestDataOnALostHostIsListedWithItsRemedy(t *testing.T) {
	const restore = " Its last backup in nas was taken 2 hours ago. To restore it, without the later writes: ganglion backup restore db/0"
	for name, tc := range map[string]struct {
		lost   string
		change func(*topology.CopyData, *topology.Preview)
		want   string
	}{
		"the home": {
			"h1", planning(advise(topology.RemedyMirror, "h2")),
			"db/0 would lose up to 40 s of writes. It would wait for h1. To start it from its mirror: ganglion move db/0 h2 --from-mirror",
		},
		"the newest mirror too": {
			"h1 h2", planning(advise(topology.RemedyMirror, "h3")),
			"db/0 would lose up to 6 min of writes. It would wait for h1. To start it from its mirror: ganglion move db/0 h3 --from-mirror",
		},
		"the home and all others": {
			"h1 h2 h3", planning(advise(topology.RemedyBackup, "")), "db/0 would lose its data on h1 and its mirrors on h3 and h2." + restore,
		},
		"no host takes it": {
			"h1", planning(topology.Recovery{NoHost: "all are full"}),
			"db/0 would lose up to 40 s of writes. It would wait for h1. No host could take it: all are full.",
		},
		"a leader of 0.6":      {"h1", nil, "db/0 would lose up to 40 s of writes. It would wait for h1."},
		"one of two mirrors":   {"h2", nil, ""},
		"an unfinished mirror": {"h4", nil, ""},
		"both mirrors":         {"h2 h3", nil, "Hosts h3 and h2 hold the only mirrors of db/0."},
		"the other holder is off": {"h2", func(_ *topology.CopyData, p *topology.Preview) {
			p.Capacity = []topology.Capacity{{Host: "h3", State: state.CapacityLost}}
		}, "Host h2 holds the only mirror of db/0."},
		"on_loss": {"h1", func(_ *topology.CopyData, p *topology.Preview) {
			p.Moves = []topology.Move{{Copy: topology.CopyKey{App: "db"}, From: "h1", To: "h4"}}
			p.Singletons = []topology.Failover{{App: "db", WindowMS: 22_000, WaitsForData: true}}
		}, "db/0 would lose up to 40 s of writes. It would start by itself on h4, from its mirror, after lost_after."},
		"a stale mirror": {"h1 h2", func(d *topology.CopyData, p *topology.Preview) {
			planning(advise(topology.RemedyBackup, ""))(d, p)
			d.Mirror.Holders[0].Taken = now.Add(-24 * time.Hour)
		}, "db/0 would wait for h1, and its mirror on h3 is older than its backup." + restore},
		"a dump that peers would replicate": {"h1", func(d *topology.CopyData, _ *topology.Preview) {
			d.Mirror, d.Backup.Overwrites = nil, true
		}, "db/0 has no mirror: its data is only on h1."},
		"none declared": {"h1", func(d *topology.CopyData, _ *topology.Preview) { d.Mirror, d.Backup = nil, nil }, "db/0 has no mirror: its data is only on h1."},
		"none made": {"h1", func(d *topology.CopyData, _ *topology.Preview) {
			d.Mirror, d.Backup.Taken = &topology.MirrorStatus{}, time.Time{}
		}, "db/0 has no mirror on another host that answers. No backup of it in nas is known."},
	} {
		in, d := dataMesh()
		var p topology.Preview
		if tc.change != nil {
			tc.change(d, &p)
		}
		w, got := DescribeHostLoss(in.Apps, strings.Fields(tc.lost), p, now), ""
		for _, l := range w.Losses {
			got += phrase.JoinSentences(l.Text, l.Command)
		}
		if got != tc.want || (w.Level == troubles.Well) != (got == "") {
			t.Errorf("%s: %s: %q, want %q", name, w.Level, got, tc.want)
		}
		if len(w.Fates) > 0 && w.Fates[0].Why != "" {
			t.Errorf("%s: no window bounds the wait for data, but: %s", name, w.Fates[0].Why)
		}
	}
}

func TestOverviewExplainsAnOverdueBackupOrMirrorSync(t *testing.T) {
	in, d := dataMesh()
	o := Build(in, now)
	if c := o.Apps[0].Copies[0]; o.Level != troubles.Well || c.Mirror != "on h2, 10 seconds ago" || c.Backup != "in nas, 2 hours ago" {
		t.Errorf("%s, %+v", o.Level, c)
	}
	in.Apps[0].OneHost = "h1" // a notice must not hide the cause
	d.Backup.Late, d.Backup.Why = true, "the password is wrong"
	want := []string{
		"App db is steady: 1 of 1 copy is ready. The backup of db/0 is late.",
		"The password is wrong. The last backup of db/0 in nas was taken 2 hours ago.",
		"Fix the cause, and try again: ganglion backup now db/0",
		"db/0: mirror: on h2, 10 seconds ago",
		"db/0: backup: in nas, 2 hours ago; late: the password is wrong",
	}
	for _, target := range []string{"db", "db/0"} {
		if got := DescribeStatus(in, target, now); !slices.Equal(got, want) {
			t.Errorf("why %s:\n%s", target, strings.Join(got, "\n"))
		}
	}
	d.Mirror.Late, d.Mirror.Why = true, "h3 has no space left"
	second := *d
	second.Copy = "db/1"
	in.Apps[0].Data, in.Apps[0].Copies = append(in.Apps[0].Data, second), append(in.Apps[0].Copies, topology.CopyStatus{ID: "db/1", Ready: true})
	const mirrors = "\nwarning: The mirrors of db/0 and db/1 are late. h3 has no space left. The newest mirror of db/0 is on h2 and was taken 10 seconds ago. " +
		"Fix the cause; the mirror then catches up by itself. Its state: ganglion volume list db\nwarning: The backups of db/0 and db/1 are late."
	if got := words(Build(in, now)); !strings.Contains(got, mirrors) {
		t.Error(got)
	}
	if got := DescribeStatus(in, "db/1", now); len(got) != 6 || !strings.HasPrefix(got[3], "Also: The backups") || !strings.Contains(got[1], "mirror of db/1") {
		t.Errorf("why db/1: %q", got)
	}
}

func TestTroubleOfLostDataFollowsTheLeadersRemedy(t *testing.T) {
	for home, c := range map[string]topology.CopyStatus{
		"ganglion remove h1 --force":    {ID: "db/0", Host: "h1", State: topology.CopyLost},
		"ganglion move db/0 h2 --empty": {ID: "db/0", NoPlace: "its host was removed", DataWait: "waits for h1"},
	} {
		in, d := dataMesh()
		in.Hosts = in.Hosts[1:]
		st := &in.Apps[0]
		st.State, st.Ready, st.Copies[0] = topology.AppDegraded, 0, c
		expect := func(want string) {
			t.Helper()
			if got := Build(in, now).Troubles[0].Command; got != want {
				t.Errorf("%q, want %q", got, want)
			}
		}
		d.Moving = &topology.Moving{To: "h2", From: "the mirror on h2"}
		expect("ganglion status db")
		d.Moving, d.Recovery = nil, new(advise(topology.RemedyMirror, "h2"))
		expect("ganglion move db/0 h2 --from-mirror")
		d.Recovery = new(advise(topology.RemedyBackup, ""))
		expect("ganglion backup restore db/0")
		d.Recovery = new(advise(topology.RemedyEmpty, "h2"))
		expect(home)
	}
}
