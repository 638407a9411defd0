package virtual

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/tiertest"
	"github.com/ganglion-mesh/ganglion/workload"
)

// hook is a webhook in the virtual network. Every host reaches it at its own loopback address.
type hook struct {
	m *Mesh

	mu       sync.Mutex
	down     bool
	messages []string
}

func (k *hook) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.down || r.URL.Path != "/topic" {
		http.Error(w, "cannot post to "+r.URL.Path, http.StatusServiceUnavailable)
		return
	}
	k.messages = append(k.messages, string(body))
}

func (k *hook) setDown(down bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.down = down
}

// expect checks that the messages since the last call are one for each of want, and contain it.
func (k *hook) expect(want ...string) {
	k.m.t.Helper()
	k.mu.Lock()
	got := k.messages
	k.messages = nil
	k.mu.Unlock()
	if k.m.t.Logf("the webhook got %q", got); !slices.EqualFunc(got, want, strings.Contains) {
		k.m.t.Fatalf("want %q", want)
	}
}

// withHook runs a mesh with a notify declaration whose address is a secret, and whose hold is 30 s.
func withHook(t *testing.T, hosts int, f func(t *testing.T, m *Mesh, k *hook)) {
	Run(t, Config{Hosts: hosts, Seed: 1, Surge: 1}, func(t *testing.T, m *Mesh) {
		addr := &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 8099}
		l, err := m.Net.listen("hook", addr.String(), addr)
		if err != nil {
			t.Fatal(err)
		}
		k := &hook{m: m}
		server := &http.Server{Handler: k}
		go server.Serve(l)
		defer server.Close()
		m.Form()
		m.setSecret("http://" + addr.String() + "/topic\n")
		in := intent.Intents{Notifies: []intent.Notify{{Name: "ops", URLSecret: "pw", After: 30 * intent.Second}}}
		m.Post("/v1/apply", api.ApplyRequest{Intents: in}, nil)
		Sleep(20 * time.Second) // for the Raft server of the second host of two
		f(t, m, k)
	})
}

// crash ends the only copy of an app on a host whenever it runs, for a time.
func crash(h *Host, app string, d time.Duration) {
	for range d / time.Second {
		h.Kernel().Exit(workload.CopyID{App: app}, 1)
		Sleep(time.Second)
	}
}

func TestNotifyOnceAcrossElections(t *testing.T) {
	withHook(t, 3, func(t *testing.T, m *Mesh, k *hook) {
		home := m.but(m.Leader())[0]
		web := App("web", 1)
		web.Place.Host, web.Restart.BackoffMax = home.Name, 20*intent.Second
		m.Apply(web)
		m.AwaitReady(time.Minute, "web", 1)
		Sleep(time.Minute)
		web.Run.Env = map[string]string{"V": "2"}
		m.Apply(web)
		Sleep(time.Minute)
		crash(home, "web", 3*time.Second)
		Sleep(time.Minute)
		k.expect()

		crash(home, "web", 2*time.Minute)
		k.expect("App web is down: no copy is ready.\nweb/0 on " + home.Name)
		for range 2 {
			leader := m.Leader()
			leader.Kill()
			Sleep(10 * time.Second)
			leader.Start()
			crash(home, "web", 90*time.Second)
		}
		k.expect()

		k.setDown(true)
		Sleep(90 * time.Second)
		about, err := m.About(t.Context())
		if got := fmt.Sprint(about.Notifies); err != nil || !strings.Contains(got, "ops 0 1 ") || !strings.Contains(got, "503") || strings.Contains(got, "topic") {
			t.Errorf("while the webhook is down: %s, %v", got, err)
		}
		leader := m.Leader()
		leader.Kill()
		k.setDown(false)
		Sleep(30 * time.Second)
		leader.Start()
		Sleep(time.Minute)
		k.expect("RESOLVED in ")
		if about, err = m.About(t.Context()); err != nil || !slices.Equal(about.Notifies, []api.NotifyStatus{{Name: "ops"}}) {
			t.Errorf("afterwards: %+v, %v", about.Notifies, err)
		}
	})
}

func TestNotifyOfALostQuorum(t *testing.T) {
	for _, c := range []struct {
		hosts, lost int
		recover     bool
		want        string
	}{
		{3, 2, false, "2 of 3 voters are lost"},
		{2, 1, true, "the only voter is lost"},
		{7, 3, false, "3 of 5 voters are lost"},
	} {
		t.Run(fmt.Sprint(c.hosts, " hosts"), func(t *testing.T) {
			if c.hosts > 3 {
				tiertest.Slow(t, "takes seconds of CPU time")
			}
			withHook(t, c.hosts, func(t *testing.T, m *Mesh, k *hook) {
				voters := []*Host{m.Leader()}
				for _, name := range m.AwaitVoters(time.Minute, targetVoters(c.hosts)) {
					if name != voters[0].Name {
						voters = append(voters, m.Host(name))
					}
				}
				lost := voters[:c.lost]
				if c.hosts > 3 { // hosts without a Raft server send nothing, and their search for a leader is slow to simulate
					lost = slices.Concat(lost, m.but(voters...))
				}
				for _, h := range lost {
					h.Crash()
				}
				Sleep(2 * time.Minute)
				k.expect(c.want)
				for _, h := range m.Up() {
					h.Kill()
					h.Start()
					Sleep(5 * time.Second)
				}
				Sleep(90 * time.Second)
				k.expect()
				if c.recover {
					m.recoverAt(m.Up()[0], lost...)
				} else {
					for _, h := range lost {
						h.Start()
					}
				}
				Sleep(90 * time.Second)
				k.expect("RESOLVED in ")
			})
		})
	}
}

func TestNotifyOfAVoterThatIsCutOff(t *testing.T) {
	withHook(t, 3, func(t *testing.T, m *Mesh, k *hook) {
		leader := m.Leader()
		lone := m.but(leader)[0].Name
		m.CutLinks(func(from, to string) bool {
			return from == lone && to == leader.Name || from == leader.Name && to == lone
		})
		Sleep(2 * time.Minute)
		k.expect() // the third host shows that there is a leader

		m.CutLinks(func(from, to string) bool { return (from == lone) != (to == lone) && from != "hook" && to != "hook" })
		Sleep(2 * time.Minute)
		k.expect("If only " + lone + " is cut off, the other hosts work on.")
		m.Heal()
		Sleep(90 * time.Second)
		k.expect(": Host " + lone + " reaches no leader")
	})
}
