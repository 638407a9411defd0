package cli

import (
	"cmp"
	"context"
	"errors"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/workloadtest"
)

// shop is a mesh in which web starts after api, and api after db and the job migrate. Only h3 has
// the label that db requires.
type shop struct {
	*virtual.Mesh
	t                     *testing.T
	db, migrate, api, web intent.App
}

const webIsWell = `^App web is steady: 2 of 2 copies are ready\.`

func newShop(t *testing.T, m *virtual.Mesh) *shop {
	app := func(name string, count int, after ...string) intent.App {
		a := virtual.App(name, count)
		a.After, a.Update.HealthyFor, a.Update.Deadline = after, intent.Second, 20*intent.Second
		return a
	}
	s := &shop{Mesh: m, t: t, db: app("db", 1), api: app("api", 1, "db", "migrate"), web: app("web", 2, "api", "db")}
	s.db.Volumes, s.db.Place.Require = map[string]intent.Volume{"data": {}}, []string{"disk == 'fast'"}
	s.migrate = intent.App{Name: "migrate", Once: true, Run: intent.Run{Command: []string{"exit", "0"}}}
	s.api.Place.Require = []string{"disk == 'slow'"}
	m.Form()
	s.restore()
	s.why("web", webIsWell+"$")
	return s
}

// restore applies the original declaration.
func (s *shop) restore() { s.Apply(s.db, s.migrate, s.api, s.web) }

func (s *shop) run(line string) { s.t.Helper(); expect(s.t, s.Mesh, 0, "", "", line) }

// why waits until the answer matches a pattern, and returns the arguments of its remedy.
func (s *shop) why(target, pattern string) (remedy string) {
	s.t.Helper()
	s.Await(90*time.Second, "why "+target+" says "+pattern, func(context.Context) error {
		got, _ := onMesh(s.t, s.Mesh, "", "why", target)
		answer, _, _ := strings.Cut(got.out, "\n\n")
		if strings.Count(answer, "\n") > 2 || !regexp.MustCompile("(?s)"+pattern).MatchString(answer) {
			virtual.Sleep(time.Second) // an answer costs more than most polls
			return errors.New(answer + got.errs)
		}
		remedy = answer[strings.LastIndex(answer, ": ganglion ")+1:]
		return nil
	})
	return strings.TrimPrefix(remedy, " ganglion ")
}

// hostOf returns the host and the id of the first running copy of an app.
func (s *shop) hostOf(app string) (*virtual.Host, workload.CopyID) {
	for _, h := range s.Up() {
		for _, inst := range h.Kernel().Running() {
			if inst.Spec.ID.App == app {
				return h, inst.Spec.ID
			}
		}
	}
	s.t.Fatalf("no copy of %s runs", app)
	return nil, workload.CopyID{}
}

// crash ends a copy of an app until its restarts back off for some seconds.
func (s *shop) crash(app string, end func(*workloadtest.Host, workload.CopyID) bool) {
	h, id := s.hostOf(app)
	for range 4 {
		s.Await(time.Minute, id.String()+" runs", func(context.Context) error {
			if !end(h.Kernel(), id) {
				return errors.New("no process")
			}
			return nil
		})
	}
}

// failing returns a version of an app whose program exits, and whose rollout is then held.
func failing(a intent.App) intent.App {
	a.Run.Command, a.Update.OnFailure = []string{"exit", "1"}, intent.OnFailureHold
	return a
}

// trouble is one thing that goes wrong in the shop.
type trouble struct {
	name   string
	cause  func(s *shop)
	target string // of why; default web
	answer string
	// fix does what the advice asks of a person, besides the printed command.
	fix func(s *shop)
}

func typed(lines ...string) func(*shop) {
	return func(s *shop) {
		for _, line := range lines {
			s.run(line)
		}
	}
}

var ownTroubles = []trouble{
	{name: "stopped", cause: typed("stop web"), answer: "^App web is stopped.*start web$"},
	{name: "scaled to 0", cause: typed("scale web 0"), answer: "^App web is stopped.*scale web 1$", fix: typed("scale web 2")},
	{name: "one copy stopped", cause: typed("stop web/1"), answer: "\nweb/1 is stopped.*start web/1$"},
	{name: "held version", cause: func(s *shop) { s.Apply(failing(s.web)) }, answer: "failed and is held.*exit 1.*rollback web$"},
	{name: "no host fits", target: "cache", answer: "without enough memory.*ask for less", cause: func(s *shop) {
		cache := virtual.App("cache", 1)
		cache.Resources.Memory = 1 << 50
		s.Apply(cache)
	}, fix: func(s *shop) {
		s.Apply(virtual.App("cache", 1))
		s.why("cache", "^App cache is steady")
	}},
	{name: "job failed", target: "report", answer: "^Job report failed.*exit 3.*logs report/0$", cause: func(s *shop) {
		s.Apply(intent.App{Name: "report", Once: true, Restart: intent.Restart{Never: true}, Run: intent.Run{Command: []string{"exit", "3"}}})
	}},
	{name: "out of memory", answer: "was restarted.*out of memory, limit 64MiB.*Raise resources.memory.*show web$", cause: func(s *shop) {
		h, id := s.hostOf("web")
		h.Kernel().KillForMemory(id, 64<<20)
	}},
	{name: "no host has the package", answer: "no such package.*push the package", fix: (*shop).restore, cause: func(s *shop) {
		web := s.web
		web.Run.Artifact = "sha256:" + strings.Repeat("0", 64)
		s.Apply(web)
	}},
	{name: "update is frozen", answer: "^App web is rolling.*frozen.*ganglion thaw$", cause: func(s *shop) {
		s.run("freeze")
		s.web.Run.Env = map[string]string{"V": "2"}
		s.Apply(s.web)
	}},
	{name: "restart is frozen", answer: "is below its count.*ganglion thaw$", cause: func(s *shop) {
		s.run("freeze --hard")
		h, id := s.hostOf("web")
		virtual.Sleep(5 * time.Second) // until gossip has brought the freeze
		h.Kernel().Exit(id, 1)
	}},
	{name: "copy was killed", answer: "exited and was restarted in the last 5 minutes.*SIGSEGV.*logs web/", cause: func(s *shop) {
		h, id := s.hostOf("web")
		h.Kernel().Kill(id, syscall.SIGSEGV)
	}, fix: func(s *shop) {
		virtual.Sleep(6 * time.Minute)
		s.why("web", webIsWell+"\nweb/. was restarted 6 minutes ago.*SIGSEGV")
	}},
	{name: "job hangs", target: "report", answer: "^Job report hangs.*restart report --detach$", cause: func(s *shop) {
		s.Apply(intent.App{Name: "report", Schedule: "* * * * *", Run: intent.Run{Command: []string{"sleep"}}})
		virtual.Sleep(time.Minute)
	}},
	{name: "all copies on one host", answer: "All copies of web run on h3.*rebalance=on$",
		cause: typed("drain --yes h1", "drain --yes h2", "undrain h1"), fix: func(s *shop) { s.why("web", webIsWell+"$") }},
}

var troublesElsewhere = []trouble{
	{name: "db stopped", answer: "\nIt needs db, which is stopped.*start db$", cause: func(s *shop) {
		s.run("stop db")
		expect(s.t, s.Mesh, 0, "needs db, which is stopped", "", "status")
		expect(s.t, s.Mesh, 0, "it needs db, which is stopped (ganglion why web)", "", "status web")
	}},
	{name: "copy of db stopped", cause: typed("stop db/0"), answer: "\nIt needs db, which is stopped.*start db$"},
	{name: "db scaled to 0", cause: typed("scale db 0"), answer: "\nIt needs db, which is stopped.*scale db 1$"},
	{name: "db is held", cause: func(s *shop) { s.Apply(failing(s.db)) }, answer: "\nIt needs db, which is down.*exit 1.*rollback db$"},
	{name: "a rollback hides no cause", answer: "\nIt needs db, which is stopped.*start db$", cause: func(s *shop) {
		web := failing(s.web)
		web.Update.OnFailure = intent.OnFailureRollback
		s.Apply(web)
		s.why("web", "was rolled back to")
		s.run("stop db")
	}},
	{name: "db is the cause behind api", answer: "\nIt needs api, which needs db, which is stopped.*start db$", cause: func(s *shop) {
		s.run("stop db")
		s.crash("api", func(h *workloadtest.Host, id workload.CopyID) bool { return h.Exit(id, 1) })
	}},
	{name: "db is out of memory", answer: "\nIt needs db, which is down.*out of memory.*h3 had no memory left.*ganglion hosts$", cause: func(s *shop) {
		s.crash("db", func(h *workloadtest.Host, id workload.CopyID) bool { return h.KillForMemory(id, 0) })
	}},
	{name: "api deleted", cause: typed("delete api --yes"), answer: "starts after api, which is no longer declared", fix: (*shop).restore},
	{name: "migration failed", target: "api", answer: "is held by job migrate.*has failed.*logs migrate$", fix: (*shop).restore, cause: func(s *shop) {
		migrate := s.migrate
		migrate.Run.Command, migrate.Restart.Never = []string{"exit", "1"}, true
		s.api.Run.Env = map[string]string{"V": "2"}
		s.Apply(migrate, s.api)
	}},
	{name: "migration stopped", target: "api", answer: "is held by job migrate.*is stopped.*start migrate$", cause: func(s *shop) {
		s.run("stop migrate")
		s.migrate.Run.Env = map[string]string{"V": "2"}
		s.api.Run.Env = s.migrate.Run.Env
		s.restore()
	}},
	{name: "host of db drained", cause: typed("drain --yes h3"), answer: "\nIt needs db, which is down.*undrain h3$"},
	{name: "hosts of api drained", cause: typed("drain --yes h1", "drain --yes h2"), answer: "\nIt needs api, which is down.*undrain h[12]$"},
	{name: "host of db is off", answer: "\nIt needs db, which is down.*waits for h3, which has its data.*remove h3 --force$", cause: func(s *shop) {
		expect(s.t, s.Mesh, 2, "App db would stop. Apps api and web need it.", "", "plan --lose h3")
		s.Host("h3").Crash()
		s.why("h3", "is lost.\n.*db/0.* waits? for it")
	}, fix: func(s *shop) {
		s.db.Place.Require = nil
		s.restore()
		s.run(s.why("web", "\nIt needs db, which is down.*was removed.*move db/0 h[12] --empty$") + " --yes")
	}},
	{name: "host of db booted", target: "db", answer: `^App db is steady.*\ndb/0 started after host h3 booted`, cause: func(s *shop) {
		s.Host("h3").Crash()
		s.Host("h3").Start()
	}},
	{name: "quorum lost", answer: "^No leader: 2 of 3 voters are lost .h2, h3.. Host h2 is lost. Host h3 is lost.*Bring them back", cause: func(s *shop) {
		s.Host("h2").Crash()
		s.Host("h3").Crash()
	}, fix: func(s *shop) {
		s.Host("h2").Start()
		s.Host("h3").Start()
	}},
}

// TestWhyCommandBeginsWithTheCauseAndAWorkingRemedy causes one trouble in each mesh. The first three lines of why must
// name the cause, their command must work as it is printed, and the apps must then be well.
func TestWhyCommandBeginsWithTheCauseAndAWorkingRemedy(t *testing.T) {
	tiertest.Slow(t, "forms a mesh for each of many troubles")
	disks := map[string]map[string]string{"h1": {"disk": "slow"}, "h2": {"disk": "slow"}, "h3": {"disk": "fast"}}
	for _, tc := range slices.Concat(ownTroubles, troublesElsewhere) {
		t.Run(tc.name, func(t *testing.T) {
			virtual.Run(t, virtual.Config{Hosts: 3, Seed: 1, Surge: 2, Labels: disks}, func(t *testing.T, m *virtual.Mesh) {
				s := newShop(t, m)
				tc.cause(s)
				switch remedy := s.why(cmp.Or(tc.target, "web"), tc.answer); {
				case strings.HasPrefix(remedy, "recover "): // only for hosts that are gone for good; these return
				case strings.HasPrefix(remedy, "remove "):
					s.run(remedy + " --yes") // answers the question
				case !strings.Contains(remedy, "\n") && !strings.HasSuffix(remedy, "."):
					s.run(remedy)
				}
				if tc.fix != nil {
					tc.fix(s)
				}
				s.why("db", "^App db is steady: 1 of 1")
				s.why("api", "^App api is steady: 1 of 1")
				s.why("web", webIsWell)
			})
		})
	}
}
