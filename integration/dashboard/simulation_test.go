package dashboard

import (
	"encoding/json"
	"fmt"
	"math"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// hostile is text of users that must not become markup or control a terminal.
const hostile = "<img src=x onerror=\"window.injected=1\">\x1b]0;injected\a"

// simulation is an agent of a mesh of any size. Each app has three copies, and each host an hour
// of vitals.
type simulation struct {
	socket string

	mu      sync.Mutex
	hosts   []api.Host
	apps    []topology.AppStatus
	rules   []api.Reflex
	writes  []string
	version int
	served  uint64 // requests to app-0; each reading adds some
	changed chan struct{}
}

func newSimulation(t testing.TB, hosts, apps int) *simulation {
	dir, err := os.MkdirTemp("", "sim-")
	if err != nil {
		t.Fatal(err)
	}
	s := &simulation{socket: filepath.Join(dir, "agent.sock"), changed: make(chan struct{})}
	for i := range hosts {
		s.hosts = append(s.hosts, api.Host{
			Name: fmt.Sprint("h", i+1), Addr: fmt.Sprintf("10.0.%d.%d", i/250, i%250+1), Status: "alive", Role: []string{"leader", "voter", "voter", "agent"}[min(i, 3)],
			Labels: map[string]string{"rack": fmt.Sprint("r", i/20)}, Vitals: api.Vitals{CPU: .3, Memory: .5, Disk: .4},
		})
	}
	for i := range apps {
		st := topology.AppStatus{App: fmt.Sprint("app-", i), Kind: "replicated", Version: "0123456789ab", State: topology.AppSteady, Want: 3, Ready: 3}
		for n := range 3 {
			h := s.hosts[(3*i+n)%hosts]
			st.Copies = append(st.Copies, topology.CopyStatus{
				ID: fmt.Sprint(st.App, "/", n), Host: h.Name, Addr: h.Addr, Version: st.Version, State: topology.CopyRunning, Ready: true,
				Pid: 100, Since: time.Now(), Ports: map[string]int{"http": 20000 + i},
			})
		}
		s.apps = append(s.apps, st)
	}
	l, err := net.Listen("unix", s.socket)
	if err != nil {
		t.Fatal(err)
	}
	srv := &http.Server{Handler: s}
	go srv.Serve(l)
	t.Cleanup(func() { srv.Close(); os.RemoveAll(dir) })
	return s
}

// lose fails a host and its copies.
func (s *simulation) lose(host int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hosts[host].Status = "failed"
	s.hosts[0].Labels["owner"] = hostile
	for i := range s.apps {
		for n, c := range s.apps[i].Copies {
			if c.Host == s.hosts[host].Name {
				c.State, c.Ready, c.Why = topology.CopyLost, false, hostile
				s.apps[i].Copies[n], s.apps[i].State, s.apps[i].Ready = c, topology.AppDegraded, 2
			}
		}
	}
	s.announceChange()
}

// addRulesAndProjects puts the hosts into three zones, and each ten apps into a project with a rule. Call it before a page
// is opened.
func (s *simulation) addRulesAndProjects() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, h := range s.hosts {
		h.Labels["zone"] = []string{"berlin", "dublin", "paris"}[i%3]
	}
	for i := range s.apps {
		st := &s.apps[i]
		st.Set, st.Release = fmt.Sprint("project-", i/10), topology.Release{Number: 2, Note: hostile, Outcome: topology.ReleaseDone}
		if i%10 == 0 {
			s.rules = append(s.rules, api.Reflex{Name: "leak", App: st.App, When: "app.mem_bytes > 2GiB", Act: []string{"restart()"}})
		}
	}
}

// cut breaks the path between two hosts.
func (s *simulation) cut(from, to int, fault api.PathFault) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hosts[to].BrokenPaths = append(s.hosts[to].BrokenPaths, api.BrokenPaths{From: []string{s.hosts[from].Name}, Fault: fault, Avoided: true})
	s.announceChange()
}

func (s *simulation) announceChange() {
	s.version++
	close(s.changed)
	s.changed = make(chan struct{})
}

func (s *simulation) changes() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.writes)
}

func (s *simulation) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	changed, cursor := s.changed, fmt.Sprint(s.version)
	s.mu.Unlock()
	if r.FormValue("after") == cursor {
		select {
		case <-changed:
		case <-r.Context().Done():
		}
	}
	s.answer(w, r)
	if r.FormValue("follow") == "true" {
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	}
}

func (s *simulation) answer(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	w.Header().Set(wire.HeaderCursor, fmt.Sprint(s.version))
	out := json.NewEncoder(w)
	switch route, _, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/v1/"), "/"); route {
	case "version":
		out.Encode(api.Version{Host: "h1", Mesh: "main"})
	case "mesh":
		out.Encode(api.Mesh{Name: "main", Leader: "h1", Voters: []string{"h1", "h2", "h3"}})
	case "hosts":
		out.Encode(s.hosts)
	case "status":
		out.Encode(s.apps)
	case "reflexes":
		out.Encode(s.rules)
	case "events":
		s.replay(out)
	case "usage":
		s.served += 100
		out.Encode([]api.HostUsage{{Host: "h1", Traffic: []api.Traffic{{
			App: "app-0", Codes: map[int]uint64{200: s.served / 100 * 98, 500: s.served / 50}, Durations: []api.Bucket{{LE: 0.1, Count: s.served}}, Timed: s.served,
		}}}})
	case "logs":
		out.Encode(api.LogChunk{Copy: "app-0/0", Data: hostile + "\n"})
	case "apps":
		var req api.RollbackRequest
		if strings.HasSuffix(r.URL.Path, "/rollback") && json.NewDecoder(r.Body).Decode(&req) == nil && !req.PartVolumes {
			wire.WriteError(w, &api.Error{Code: api.CodeRejected, Message: "say --yes", Parted: []topology.PartedVolume{{App: "app-0", Path: "/srv/data"}}})
			return
		}
		s.writes = append(s.writes, r.URL.RequestURI())
		fallthrough
	default:
		out.Encode(struct{}{})
	}
}

func (s *simulation) replay(out *json.Encoder) {
	now := time.Now()
	for i, h := range s.hosts {
		for minute := range 61 {
			e := events.Event{
				SpecVersion: events.SpecVersion, ID: fmt.Sprint(h.Name, "-", minute), Source: "/hosts/" + h.Name, Seq: uint64(minute + 1),
				Type: events.TypePrefix + "host.vitals", Subject: "host/" + h.Name, Time: now.Add(time.Duration(minute-60) * time.Minute),
			}
			e.Data, _ = json.Marshal(events.HostVitals{CPU: .3 + .2*math.Sin(float64(i+minute)/5), Memory: .5, Disk: .4})
			if minute == 60 {
				e.Type = events.TypePrefix + "host.suspect"
				e.Data, _ = json.Marshal(events.HostSuspect{Reason: hostile})
			}
			out.Encode(e)
		}
	}
}
