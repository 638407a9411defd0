package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/internal/packages/image"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// Each command whose help names an app does the same for PROJECT/SERVICE as for the app's name.
func TestEveryAppCommandAcceptsProjectSlashService(t *testing.T) {
	lines := []string{
		"backup list @", "backup now @", "backup restore @ --yes", "backup restore @ --as @/0 --yes", "cp @:data " + t.TempDir(), "delete @ --yes", "diff @",
		"backup cp @:data " + t.TempDir(), "backup files @", "backup verify @", "dismiss @",
		"endpoints @", "events @", "exec -t @/0 true", "freeze --app @", "history @", "logs @/0", "logs --local @", "move @ h2 --yes",
		"reflex history @/slow", "reflex mute @/slow --for 1m", "reflex mute --on app:@ --for 1m", "reflex reset @/slow --on copy:@/0", "reflex show @/slow",
		"reflex test @/slow --recorded 1h", "reflex unmute @/slow", "restart @", "rollback @",
		"run -t @", "scale @ 2", "services @", "show @", "start @", "status @", "status --local @",
		"stop @", "restart --local @/0", "token create --role operator --can read --app @",
		"volume clear @ --yes", "volume list @", "volume restore @ 0123456789 --yes", "why @",
	}
	takesApp := regexp.MustCompile(`\bAPP\b`)
	var walk func(*cobra.Command)
	walk = func(cmd *cobra.Command) {
		takes := takesApp.MatchString(cmd.Use + cmd.Long)
		cmd.Flags().VisitAll(func(f *pflag.Flag) { takes = takes || f.Name == "app" || takesApp.MatchString(f.Usage) })
		path := strings.TrimPrefix(cmd.CommandPath(), "ganglion ") + " "
		if takes && !cmd.HasSubCommands() && !slices.ContainsFunc(lines, func(line string) bool { return strings.HasPrefix(line, path) }) {
			t.Errorf("%stakes an app; add it to this test", path)
		}
		for _, sub := range cmd.Commands() {
			walk(sub)
		}
	}
	walk(rootCommand(&cli{}))

	projectMesh(t, virtual.Config{Hosts: 1, Seed: 21, Surge: 1}, func(t *testing.T, m *virtual.Mesh) {
		shop := composeDir(t, "shop", dbOf("shop")+service("web", "")+dataVolume)
		for _, line := range lines {
			var got [2]result
			for i, name := range []string{"shop-db", "shop/db"} {
				expect(t, m, 0, "", "", "apply --start "+shop)
				got[i], _ = onMesh(t, m, "", strings.Fields(strings.ReplaceAll(line, "@", name))...)
				expect(t, m, 0, "", "", "thaw")
			}
			if got[0].code != got[1].code || got[0].code != 0 && got[0].firstLine() != got[1].firstLine() ||
				strings.Contains(got[1].out+got[1].errs, "shop/db") || (got[0].out == "") != (got[1].out == "") {
				t.Errorf("%s:\nwith the app: %+v\nwith the service: %+v", line, got[0], got[1])
			}
		}
		expect(t, m, 1, `there is no project "blog"`, "", "logs blog/db")
		expect(t, m, 1, `there is no project "blog"`, "", "reflex mute --on app:blog/db --for 1m")
		expect(t, m, exitUsage, "want a number", "", "logs shop-db/x")
	})
}

func TestStoppedProjectIsStartedByApplyOnlyOnRequest(t *testing.T) {
	var latest atomic.Value
	started := func(part string, input any) {
		if spec, ok := input.(workload.Spec); ok && part == "start" && spec.ID.App == "shop-db" {
			latest.Store(spec.Env["WHO"])
		}
	}
	projectMesh(t, virtual.Config{Hosts: 1, Seed: 22, Surge: 1, Fault: started}, func(t *testing.T, m *virtual.Mesh) {
		shop := func(who string) string {
			return composeDir(t, "shop", dbOf(who)+service("web", "depends_on: [db]")+dataVolume)
		}
		expect(t, m, 0, "", "", "apply "+shop("first"))
		rows := filepath.Join(m.Host("h1").CopyDir("shop-db/0"), "volumes", "data", "rows")
		expect(t, m, 0, "", "", "cp "+seedDir(t)+" shop/db:data/rows")
		expect(t, m, 0, "", "", "stop shop")
		expect(t, m, 1, "or apply --start", "", "apply "+shop("first"))
		want(t, "copies after a plain apply", fmt.Sprint(len(m.History().Running("shop-db"))), "0")
		expect(t, m, 0, "all 2 apps run and are ready", "", "apply --start "+shop("second"))
		want(t, "the latest start", fmt.Sprint(latest.Load()), "second")

		expect(t, m, 0, "", "", "stop shop")
		for _, answer := range []struct {
			text string
			code int
		}{{"n\n", 1}, {"y\n", 0}} {
			got := invocation{agent: m.Up()[0].Client, asks: true, stdin: answer.text}.run(t, "apply", shop("second"))
			if got.code != answer.code || !strings.Contains(got.errs, "Start the stopped apps (shop-db, shop-web)?") {
				t.Errorf("answer %q: %+v", answer.text, got)
			}
		}
		if _, err := os.Stat(rows); err != nil {
			t.Error(err)
		}

		expect(t, m, 0, "", "", "delete shop --yes")
		expect(t, m, 1, "say --accept empty-start", "", "apply --yes "+shop("second"))
		expect(t, m, 0, "shop-db/0 has its kept data", "", "apply --kept-data "+shop("second"))
		if _, err := os.Stat(rows); err != nil {
			t.Error(err)
		}
	})
}

func TestRunCommandFirstDeploysTheComposeServiceThatItNames(t *testing.T) {
	project := func(mode, password string) string {
		return composeDir(t, "shop", service("db", `environment: {DB_PASSWORD: "${PW}"}, volumes: [data:/data]`)+service("cache", "")+
			service("web", `depends_on: [db], ports: ["8080:80", {target: 25, published: 2525, mode: host}], environment: {MODE: `+mode+`}`)+
			service("tool", `profiles: [admin], volumes: [data:/data], environment: {DB_PASSWORD: "${PW}", MODE: `+mode+`}`)+dataVolume, ".env", "PW="+password)
	}
	first, second := project("first", "sesame"), project("second", "other")
	t.Chdir(first)
	projectMesh(t, virtual.Config{Hosts: 1, Seed: 23, Surge: 1}, func(t *testing.T, m *virtual.Mesh) {
		running := func() string {
			return fmt.Sprint(len(m.History().Running("shop-db")), len(m.History().Running("shop-web")), len(m.History().Running("shop-tool")))
		}
		// The pipes of a command would stop virtual time, so -t ends each run before its start.
		run := func(words, app, mode string) {
			t.Helper()
			expect(t, m, exitUsage, "run "+app+": -t needs a terminal", "", "run -t "+words)
			expect(t, m, 0, `"`+mode+`"`, "", "show "+app)
		}
		expect(t, m, exitUsage, "project shop has no service mail", "", "run -f compose.yaml mail")
		run("shop/web", "shop-web", "first")
		wantApps(t, m, "shop/shop-db shop/shop-web")
		want(t, "copies before the first apply", running(), "1 0 0")
		db := fmt.Sprint(m.History().Running("shop-db"))
		run("-f "+second+" web", "shop-web", "second")
		expect(t, m, 0, ":8080", "", "apply .")
		want(t, "db after the first apply", fmt.Sprint(m.History().Running("shop-db")), db)

		expect(t, m, exitUsage, "shop-db must restart once", "", "run tool")
		run("--yes tool", "shop-tool", "first")
		expect(t, m, 0, "nothing to change", "", "apply --prune .")

		// Only a service with profiles follows its file, and the password of db stays.
		db = fmt.Sprint(m.History().Running("shop-db"))
		if err := os.Chdir(second); err != nil {
			t.Fatal(err)
		}
		run("tool", "shop-tool", "second")
		run("web", "shop-web", "first")
		run("-f compose.yaml web", "shop-web", "first")
		virtual.Sleep(time.Minute)
		want(t, "db after an edit", fmt.Sprint(m.History().Running("shop-db")), db)
		want(t, "copies", running(), "1 1 0")
	})
}

// An empty volume of run would keep apply --copy-data from bringing the real one.
func TestRunDoesNotShadowADockerVolume(t *testing.T) {
	movingShop(t, func(e standIn) {
		pushed(e.t, e.m, savedImage(e.t, native(image.Config{}), "bin/sleep"), "db:15", "")
		got := invocation{agent: e.m.Up()[0].Client, env: e.env}.run(e.t, "run", "-t", "--accept", "all", "-f", e.dir, "db")
		if got.code != exitFailed || !strings.Contains(got.errs, "apply --copy-data brings it along; nothing was changed") {
			e.t.Errorf("%+v", got)
		}
		wantApps(e.t, e.m, "")
	})
}
