package agent

import (
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// TestHostKeepsManagingCopiesOnAFullDiskAndRecovers: while a copy fills the disk of its host, the host does everything except
// store decisions. Other copies restart as fast as before, copies can be stopped and started
// through the mesh and locally, and every status shows the problem. The host recovers by itself
// once there is room. GANGLION_TEST_SOAK sets how long the disk stays full.
func TestHostKeepsManagingCopiesOnAFullDiskAndRecovers(t *testing.T) {
	d := &fullDisk{host: startHost(t, "h2", func(c *Config) {
		onSmallDisk(t)(c)
		slicePorts(1)(c)
		c.Labels = map[string]string{"disk": "small"}
	})}
	d.leader = startHost(t, "h1", slicePorts(0))
	token := d.leader.init(t)
	var peers []api.Peer
	if err := d.leader.Get(t.Context(), "/v1/peers", nil, &peers); err != nil {
		t.Fatal(err)
	}
	if err := d.host.Post(t.Context(), "/v1/join", nil, api.JoinRequest{Seeds: []string{peers[0].Addr}, Token: token}, nil); err != nil {
		t.Fatal(err)
	}
	soak, _ := time.ParseDuration(os.Getenv("GANGLION_TEST_SOAK"))
	d.live(t, soak)
}

// fullDisk is a mesh of a leader and a host on a small disk.
type fullDisk struct{ leader, host *host }

// soakRest is the time between two rounds of kills. It lets the back-off begin anew.
const soakRest = workload.DefaultStable + 2*time.Second

// busy writes output and files, whether or not the disk takes them.
const busy = `while :; do printf '%04096d\n' $$; echo $$ >>"$STATE_DIR/work"; sleep 0.2; done`

func (d *fullDisk) live(t *testing.T, soak time.Duration) {
	const copies, web, noisy, late = 16, "web", "noisy", "late"
	app := here(sleeper(web, copies))
	if soak > 0 {
		app.Run.Command = []string{"sh", "-c", busy}
		app.Restart.Window = intent.Duration(soakRest)
	}
	d.leader.apply(t, app)
	pids := d.pids(t, web, copies)
	hog := here(sleeper(noisy, 1))
	hog.Run = intent.Run{Command: []string{"sh", "-c", `while :; do cat /dev/zero >> "$STATE_DIR/rubbish"; sleep 0.05; done 2>/dev/null`}}
	d.leader.apply(t, hog)
	waittest.For(t, "all say that the disk is full", func() error { return d.says(t, web, "disk full") })

	d.leader.apply(t, here(sleeper(late, 1)))
	var rounds []time.Duration // from the kills until all copies run again
	for begun := time.Now(); ; {
		rounds = append(rounds, d.kill(t, web, pids[:copies/2]))
		for _, verb := range []string{"stop", "start"} { // of the mesh
			d.post(t, d.leader, "/v1/apps/"+web+"/"+verb)
			want := map[string]int{"stop": 0, "start": copies}[verb]
			pids = d.pids(t, web, want)
		}
		if time.Since(begun) >= soak {
			break
		}
		<-time.After(soakRest)
		waittest.For(t, "all still say that the disk is full", func() error { return d.says(t, web, "disk full") })
	}
	var st topology.AppStatus
	if err := d.leader.Get(t.Context(), "/v1/status", url.Values{"app": {late}}, &st); err != nil {
		t.Error(err)
	} else if len(st.Copies) != 1 || st.Copies[0].Host != "" || !strings.Contains(st.Copies[0].Why, "disk full") {
		t.Errorf("a new copy while the only host for it has a full disk: %+v", st)
	}
	d.post(t, d.host, "/v1/local/apps/"+noisy+"/stop")
	d.pids(t, noisy, 0)

	rubbish := filepath.Join(d.host.cfg.DataDir, "apps", noisy, "0", "state", "rubbish")
	if err := os.Remove(rubbish); err != nil {
		t.Fatal(err)
	}
	waittest.For(t, "all say that the disk is well", func() error { return d.says(t, web, "") })
	d.pids(t, late, 1)
	well := d.kill(t, web, pids[copies/2:])
	if soak > 0 { // a disk that is full for long drops the events that compare reads
		last := slices.Sorted(slices.Values(rounds[len(rounds)*3/4:]))
		full := last[len(last)/2]
		t.Logf("%d rounds on a full disk: the last ones took %v, the slowest %v; with room %v", len(rounds), full, slices.Max(rounds), well)
		if full > 5*well+500*time.Millisecond {
			t.Error("restarts have become slow on the full disk")
		}
	}
	d.compare(t, web)
	for _, app := range []string{web, noisy, late} {
		if err := d.leader.Delete(t.Context(), "/v1/apps/"+app, nil); err != nil {
			t.Fatal(err)
		}
		d.pids(t, app, 0)
	}
}

// here restricts an app to the host with the small disk.
func here(a intent.App) intent.App {
	a.Place.Require = []string{"disk == 'small'"}
	return a
}

func (d *fullDisk) post(t *testing.T, h *host, path string) {
	t.Helper()
	if err := h.Post(t.Context(), path, nil, nil, nil); err != nil {
		t.Fatalf("%s: %v", path, err)
	}
}

func (d *fullDisk) running(app string) (n int) {
	for _, c := range memberOf(d.host.agent).copies.Reports() {
		if c.ID.App == app && c.Pid != 0 {
			n++
		}
	}
	return n
}

// pids waits until want copies of an app run on the host, and returns their processes.
func (d *fullDisk) pids(t *testing.T, app string, want int) (pids []int) {
	t.Helper()
	waittest.For(t, fmt.Sprintf("%d copies of %s run", want, app), func() error {
		pids = pids[:0]
		var all []topology.AppStatus
		if err := d.host.Get(t.Context(), "/v1/local/status", url.Values{"app": {app}}, &all); err != nil {
			return err
		}
		for _, st := range all {
			for _, c := range st.Copies {
				if c.Pid != 0 {
					pids = append(pids, c.Pid)
				}
			}
		}
		if len(pids) != want {
			return fmt.Errorf("%d run: %+v", len(pids), all)
		}
		return nil
	})
	return pids
}

// kill kills copies and returns how long it takes until others run in their place.
func (d *fullDisk) kill(t *testing.T, app string, pids []int) time.Duration {
	t.Helper()
	want, begun := d.running(app), time.Now()
	for _, pid := range pids {
		if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
	}
	waittest.For(t, "killed copies run again", func() error {
		now := d.pids(t, app, want)
		if i := slices.IndexFunc(now, func(pid int) bool { return slices.Contains(pids, pid) }); i >= 0 {
			return fmt.Errorf("process %d is still reported", now[i])
		}
		return nil
	})
	return time.Since(begun)
}

// says checks the note about the disk in hosts, status and status --local.
func (d *fullDisk) says(t *testing.T, app, want string) error {
	var hosts []api.Host
	var mesh topology.AppStatus
	var local []topology.AppStatus
	if err := errors.Join(d.leader.Get(t.Context(), "/v1/hosts", nil, &hosts),
		d.leader.Get(t.Context(), "/v1/status", url.Values{"app": {app}}, &mesh),
		d.host.Get(t.Context(), "/v1/local/status", url.Values{"app": {app}}, &local)); err != nil {
		return err
	}
	notes := map[string]string{}
	for _, h := range hosts {
		if h.Name == d.host.cfg.Name {
			notes["hosts"] = h.Note
		}
	}
	for what, list := range map[string][]topology.AppStatus{"status": {mesh}, "status --local": local} {
		for _, st := range list {
			for _, c := range st.Copies {
				notes[what] = c.HostNote
			}
		}
	}
	for _, what := range []string{"hosts", "status", "status --local"} {
		if note, ok := notes[what]; !ok || !strings.Contains(note, want) || want == "" && note != "" {
			return fmt.Errorf("%s says %q", what, note)
		}
	}
	return nil
}

// compare compares restart times during and after the full disk, and checks the events for its
// beginning and end.
func (d *fullDisk) compare(t *testing.T, app string) {
	t.Helper()
	var full, well []int64
	var told []string
	blocked := false
	err := memberOf(d.host.agent).events.recorder.Read(0, func(e events.Event) bool {
		p, err := e.Payload()
		if err != nil {
			t.Error(err)
		}
		switch p := p.(type) {
		case *events.HostDiskBlocked:
			blocked, told, full = true, append(told, p.Reason), nil
		case *events.HostDiskRecovered:
			blocked, told, well = false, append(told, "well"), nil
		case *events.AppRestarted:
			if !strings.HasPrefix(e.Subject, "app/"+app+"/") {
			} else if blocked {
				full = append(full, p.AfterUS)
			} else {
				well = append(well, p.AfterUS)
			}
		}
		return true
	})
	if err != nil {
		t.Fatal(err)
	}
	if n := len(told); n < 2 || n%2 != 0 || told[n-2] != "disk full" || told[n-1] != "well" {
		t.Errorf("told of the disk: %q", told)
	}
	if len(full) == 0 || len(well) == 0 {
		t.Fatalf("%d restarts on a full disk and %d after it", len(full), len(well))
	}
	slices.Sort(full)
	slices.Sort(well)
	a, b := full[len(full)/2], well[len(well)/2]
	t.Logf("restarts on a full disk took %d µs, after it %d µs", a, b)
	if a > 5*b+300_000 { // a back-off would be a second or more
		t.Errorf("restarts on a full disk took %d µs, after it %d µs", a, b)
	}
}
