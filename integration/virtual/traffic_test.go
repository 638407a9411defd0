package virtual

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/ingress/proxy"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// visitors send 50 requests a second through each host, spread over the copies of web.
type visitors struct {
	mu       sync.Mutex
	broken   string // the version that answers 500
	readings int
	most     int // copies of broken in one table
	read     map[string]time.Time
	sent     map[string]map[string]float64 // by host and version
}

func newVisitors() *visitors {
	return &visitors{read: map[string]time.Time{}, sent: map[string]map[string]float64{}}
}

func (v *visitors) with(f func()) {
	v.mu.Lock()
	defer v.mu.Unlock()
	f()
}

func (v *visitors) count(host string, table proxy.Table) (list []proxy.Traffic) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.readings++; v.sent[host] == nil {
		v.sent[host], v.read[host] = map[string]float64{}, time.Now()
	}
	backends, broken := table.Backends["web:http"], 0
	for _, b := range backends {
		if v.sent[host][b.Version] += 50 * time.Since(v.read[host]).Seconds() / float64(len(backends)); b.Version == v.broken {
			broken++
		}
	}
	v.read[host], v.most = time.Now(), max(v.most, broken)
	for version, n := range v.sent[host] {
		code := 200
		if version == v.broken {
			code = 500
		}
		list = append(list, proxy.Traffic{App: "web", Version: version, Codes: map[int]uint64{code: uint64(n)}})
	}
	return list
}

func routedApp(count int, release string) intent.App {
	a := App("web", count)
	a.Run.Env, a.Ports = map[string]string{"RELEASE": release}, map[string]intent.Port{"http": {}}
	a.Routes = []intent.Route{{Name: "web.test", Port: "http", TLS: intent.TLSOff}}
	return a
}

func awaitRollout(m *Mesh, want topology.Outcome) (st topology.AppStatus) {
	m.Await(3*time.Minute, "a rollout that is "+string(want), func(ctx context.Context) (err error) {
		if st, err = m.Status(ctx, "web"); err == nil && st.Rollout.Outcome != want {
			err = fmt.Errorf("the rollout is %+v", st.Rollout)
		}
		return err
	})
	return st
}

// The leader dies while the version is on trial. The same version passes once it answers well.
func TestErrorRateFailsARolloutAcrossAnElection(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	for strategy, most := range map[string]int{intent.StrategyRolling: 1, intent.StrategyBlueGreen: 3} {
		t.Run(strategy, func(t *testing.T) {
			v := newVisitors()
			Run(t, Config{Hosts: 3, Surge: 3, Traffic: v.count}, func(t *testing.T, m *Mesh) {
				m.Form()
				first, next := routedApp(3, "1"), routedApp(3, "2")
				first.Update = intent.Update{Strategy: strategy, MaxErrorRate: 0.05}
				next.Update = first.Update
				m.Apply(first)
				stable, leader := awaitRollout(m, topology.OutcomeDone).Version, m.Leader()
				v.with(func() { v.broken = next.WithDefaults().Version() })
				m.Apply(next)
				m.Await(time.Minute, "copies of the next version serve", func(ctx context.Context) error {
					st, err := m.Status(ctx, "web")
					for _, c := range st.Copies {
						if c.Version != stable && c.Ready && c.Role != topology.RoleStandby {
							return nil
						}
					}
					return fmt.Errorf("%+v, %v", st, err)
				})
				leader.Kill()
				Sleep(3 * time.Second)
				leader.Start()
				if st := awaitRollout(m, topology.OutcomeRolledBack); st.Version != stable || !strings.Contains(st.Rollout.Reason, "status 5xx (100 %)") {
					t.Errorf("rolled back: %+v", st.Rollout)
				}
				v.with(func() {
					if v.broken = ""; v.most != most {
						t.Errorf("%d copies of the broken version got requests, want %d", v.most, most)
					}
				})
				m.Apply(next)
				awaitRollout(m, topology.OutcomeDone)
				Sleep(time.Minute)
				v.with(func() { v.readings = 0 })
				Sleep(time.Minute)
				v.with(func() {
					if v.readings > 3*6 { // each host looks for failing requests every ten seconds
						t.Errorf("%d readings of the ingress after the update", v.readings)
					}
				})
			})
		})
	}
}

func TestLiveProgramScalesAnAppByItsRequestRate(t *testing.T) {
	declare := func(_ string, m *intent.Mesh, now intent.View) {
		count := 1
		if requests := now.App("web").Requests(); requests.Known() {
			count += int(requests.Sum() / 40)
		}
		m.App(routedApp(count, "1"))
	}
	Run(t, Config{Hosts: 3, Live: map[string]int{"web": 4}, RunProgram: inProcess(declare), Traffic: newVisitors().count}, func(t *testing.T, m *Mesh) {
		m.Form()
		applyLive(t, m, intent.LiveLimits{})
		m.AwaitReady(time.Minute, "web", 4)
	})
}
