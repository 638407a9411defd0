package cli

import (
	"context"
	"errors"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/tiertest"
)

// TestWhyBeginsWithTheAnswer causes troubles of web and of the db that it needs. The first three
// lines must name each cause, and their remedy must work as it is typed.
func TestWhyBeginsWithTheAnswer(t *testing.T) {
	tiertest.Slow(t, "takes a mesh through many troubles")
	virtual.Run(t, virtual.Config{Hosts: 3, Seed: 1, Surge: 1}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		why := func(target, pattern string) (remedy string) {
			t.Helper()
			m.Await(3*time.Minute, "why "+target+" says "+pattern, func(context.Context) error {
				got, _ := onMesh(t, m, "", "why", target)
				answer, _, _ := strings.Cut(got.out, "\n\n")
				if strings.Count(answer, "\n") > 2 || !regexp.MustCompile("(?s)"+pattern).MatchString(answer) {
					return errors.New(got.out + got.errs)
				}
				parts := strings.Split(answer, ": ganglion ")
				remedy = parts[len(parts)-1]
				return nil
			})
			return remedy
		}
		run := func(line string) { t.Helper(); expect(t, m, 0, "", "", line) }
		db, web := virtual.App("db", 1), virtual.App("web", 1)
		db.Volumes, web.After = map[string]intent.Volume{"data": {}}, []string{"db"}
		db.Update.HealthyFor, web.Update.HealthyFor = intent.Second, intent.Second
		m.Apply(db, web)
		const well = `^App web is steady: 1 of 1 copy is ready\.$`
		why("web", well)

		for _, c := range []struct{ cause, answer string }{
			{"stop web", "App web is stopped"},
			{"stop db", "It needs db, which is stopped"},
			{"stop db/0", "It needs db, which is stopped"},
			{"scale db 0", "It needs db, which is stopped.*scale"},
		} {
			run(c.cause)
			run(why("web", c.answer))
			why("web", well)
			m.AwaitReady(time.Minute, "db", 1)
		}

		home := m.Host(m.History().Running("db")[0].Host)
		run("drain --yes " + home.Name)
		run(why("web", "It needs db, which is down.*undrain"))
		why("web", well)

		home.Crash()
		why("web", "It needs db, which is down.*waits for "+home.Name+", which has its data")
		second := m.Up()[1]
		second.Crash()
		why("web", "No leader answers.*"+second.Name+" is lost")
		second.Start()
		run(why(home.Name, "is lost.\ndb/0 waits for it") + " --yes")
		why("web", "It needs db, which is down.*was removed.*ganglion move db/0 HOST --empty")
		run("move db/0 " + second.Name + " --empty --yes")
		why("web", well)
	})
}

func TestSingletonWithDataPromisesNoFailover(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 3, Seed: 1}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		db := virtual.App("db", 1)
		db.Count, db.Singleton, db.Volumes = nil, true, map[string]intent.Volume{"data": {}}
		m.Apply(db)
		m.AwaitReady(time.Minute, "db", 1)
		home := m.History().Running("db")[0].Host
		expect(t, m, 2, "until the host is back", "", "plan --lose "+home)
		m.Host(home).Crash()
		m.Await(time.Minute, "the loss is seen", func(context.Context) error {
			got, _ := onMesh(t, m, "", "status", "db")
			if !strings.Contains(got.out, " lost ") {
				return errors.New(got.out)
			}
			return nil
		})
		expect(t, m, 0, "waits for "+home+", which has its data", "", "status db")
		expect(t, m, 0, "waits for "+home+", which has its data", "", "why db")
	})
}

func TestHeldFirstVersionAdvisesNoRollback(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 1}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		app := virtual.App("web", 1)
		app.Run.Command = []string{"exit", "1"}
		expect(t, m, 1, "is held", declared(t, app, "1"), "apply -")
		m.Await(time.Minute, "the event", func(context.Context) error {
			if got, _ := onMesh(t, m, "", "why", "web"); !strings.Contains(got.out, "rollout.web.held") || strings.Contains(got.out, "rollback") {
				return errors.New(got.out)
			}
			return nil
		})
	})
}
