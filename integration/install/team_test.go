//go:build linux

package install

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"flag"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

var teamCommits = flag.Int("commits", 5, "how many commits the pipeline of docs/team.md ships; two of them are bad")

// teamZone replaces example.com, so that the routes get their certificates from the mesh's CA.
const teamZone = "team.main.internal"

// team follows docs/team.md. Its administrator works on the first host. Its pipeline is a machine without an agent.
type team struct {
	*shop
	checkout string   // the pipeline's git repository
	env      []string // of the pipeline's steps
	client   *http.Client
	nextHost atomic.Int64
}

// TestTeamShipsWithAConfinedTokenAndGoesBack judges by the answers of the sites, and by the rows of their databases.
func TestTeamShipsWithAConfinedTokenAndGoesBack(t *testing.T) {
	tm := openTeam(t)
	tm.order("shop", "real")
	tm.order("staging", "test")

	tm.commit(100)
	tm.mustType("Preview a branch", "PR=12")
	tm.awaitCommit("pr-12", 100)
	tm.order("pr-12", "preview")
	if prod, staging := tm.rows("prod", "true"), tm.rows("staging", "true"); prod != "real" || staging != "test preview" {
		t.Fatalf("production has the orders %q, and staging %q", prod, staging)
	}
	tm.mustType("Remove a preview", "PR=12")
	for _, h := range tm.hosts {
		h.await(func() error { return errorIf(len(h.units("pr-12-web")) > 0, "the preview still runs") })
	}

	stop := tm.orderSteadily()
	for n := 2; n < 2+*teamCommits; n++ { // release 1 is the administrator's
		tm.ship(n)
	}
	tm.mustType("Go back")
	tm.awaitCommit("shop", 3)
	confirmed := stop()
	if stored := len(strings.Fields(tm.rows("prod", "item LIKE 'load-%'"))); stored != confirmed {
		t.Errorf("%d orders were confirmed, and the database has %d", confirmed, stored)
	}
	t.Logf("%d orders over %d commits\n%s", confirmed, *teamCommits, tm.mustRun("ganglion history prod"))

	tm.cannotChangeDatabase()
	tm.followRequest()
}

func openTeam(t *testing.T) *team {
	tm := &team{shop: shopMesh(t, shopHost), checkout: t.TempDir()}
	tm.admin.await(func() error { // the voters carry the pipeline's logins
		return runScript(tm.admin, "test $(ganglion hosts | grep -c ' voter ') -ge 2")
	})
	tm.writeRepository()
	if err := os.CopyFS(tm.admin.Path("/root/team"), os.DirFS(tm.checkout)); err != nil {
		t.Fatal(err)
	}
	for _, line := range tm.section("Set up the environments") {
		if out, err := tm.admin.Run(t.Context(), "sh", "-ec", "cd /root/team; "+line); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
	}

	bin := t.TempDir()
	tm.write(filepath.Join(bin, "ganglion"), tm.admin.read("/usr/bin/ganglion"))
	for _, token := range []string{"ci.token", "support.token"} {
		tm.write(filepath.Join(tm.checkout, token), tm.admin.read("/root/team/"+token))
	}
	tm.env = []string{"PATH=" + bin + ":" + os.Getenv("PATH"), "HOME=" + t.TempDir(), "GIT_CONFIG_NOSYSTEM=1"}
	tm.mustRun("git init -q; git config user.name ci; git config user.email ci@example.com; printf 'ci\\n*.token\\n' >.gitignore")
	for _, variable := range regexp.MustCompile(`GANGLION_\w+=\S+`).FindAllString(tm.mustType("Log the pipeline in"), -1) {
		tm.env = append(tm.env, variable)
	}

	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(tm.ganglion("ca")))
	tm.client = &http.Client{Timeout: waittest.Timeout, Transport: &http.Transport{
		TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true,
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			h := tm.hosts[int(tm.nextHost.Add(1))%len(tm.hosts)]
			return rig.DialIn(ctx, "/run/netns/"+tm.lan, network, h.addr+":443")
		},
	}}
	tm.awaitCommit("shop", 1)
	tm.awaitCommit("staging", 1)
	return tm
}

// adapt puts the names of this mesh into a text of the page.
func (tm *team) adapt(text string) string {
	return strings.NewReplacer("example.com", teamZone, "box1", tm.admin.addr).Replace(text)
}

func (tm *team) section(heading string) []string {
	_, commands := pageSection(tm.T, "team", heading)
	return strings.Split(tm.adapt(strings.Join(commands, "\n")), "\n")
}

func (tm *team) write(path, text string) {
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o755)); err != nil {
		tm.Fatal(err)
	}
}

// writeRepository writes the files of the page. The copies prove themselves sooner than by default.
func (tm *team) writeRepository() {
	page, err := os.ReadFile(repo + "/docs/team.md")
	if err = errors.Join(err, os.CopyFS(tm.checkout+"/postgresql", os.DirFS(repo+"/examples/cookbook/postgresql"))); err != nil {
		tm.Fatal(err)
	}
	for _, file := range regexp.MustCompile("(?s)```hcl[ a-z]*\n# (\\S+)\n(.*?)```").FindAllStringSubmatch(string(page), -1) {
		text := strings.Replace(tm.adapt(file[2]), "  port \"http\" {}\n", "  port \"http\" {}\n  update { healthy_for = \"1s\" }\n", 1)
		tm.write(filepath.Join(tm.checkout, file[1]), text)
	}
	tm.writeProgram(1, "", "")
}

// writeProgram writes a shop that answers with its commit's number, and has only one teapot. The other arguments are appended to
// the start of the server, and to the migration.
func (tm *team) writeProgram(n int, serve, migrate string) {
	program, err1 := os.ReadFile(repo + "/examples/shop/app/shop.py")
	schema, err2 := os.ReadFile(repo + "/examples/shop/app/schema.sql")
	if err := errors.Join(err1, err2); err != nil {
		tm.Fatal(err)
	}
	edit := strings.NewReplacer("self.end_headers()", fmt.Sprintf(`self.send_header("Commit", "%d"); self.end_headers()`, n), "else:\n", "else:\n    "+serve+"\n")
	tm.write(tm.checkout+"/app/shop.py", edit.Replace(string(program)))
	tm.write(tm.checkout+"/app/schema.sql", string(schema)+"CREATE UNIQUE INDEX IF NOT EXISTS one_teapot ON orders (item) WHERE item = 'teapot';\n"+migrate)
}

// run runs a step of the pipeline.
func (tm *team) run(script string, env ...string) (string, error) {
	cmd := exec.CommandContext(tm.Context(), "nsenter", "--net=/run/netns/"+tm.lan, "sh", "-ec", script)
	cmd.Dir, cmd.Env = tm.checkout, slices.Concat(tm.env, env)
	begun := time.Now()
	out, err := cmd.CombinedOutput()
	tm.Logf("$ %s   # %v\n%s", script, time.Since(begun).Round(100*time.Millisecond), out)
	return string(out), err
}

func (tm *team) mustRun(script string, env ...string) string {
	out, err := tm.run(script, env...)
	if err != nil {
		tm.Fatalf("%v\n%s", err, tm.ganglion("status"))
	}
	return out
}

func (tm *team) mustType(heading string, env ...string) string {
	return tm.mustRun(strings.Join(tm.section(heading), "\n"), env...)
}

func (tm *team) commit(n int) {
	tm.writeProgram(n, "", "")
	tm.mustRun(fmt.Sprintf("git add -A; git commit -qm 'change %d'", n))
}

// ship takes a commit through the pipeline. The fourth does not start, and the migration of the fifth fails. Both are also forced
// on production, whose customers must not notice them.
func (tm *team) ship(n int) {
	steps := tm.section("Ship a commit")
	switch n {
	case 4:
		tm.writeProgram(n, "sys.exit('no such setting')", "")
	case 5:
		tm.writeProgram(n, "", "DROP TABLE nothing;")
	default:
		tm.commit(n)
		tm.mustRun(strings.Join(steps, "\n"))
		tm.awaitCommit("shop", n)
		if commit := tm.mustRun("git log -1 --format=%h"); !strings.Contains(tm.mustRun("ganglion status prod"), commit[:7]) {
			tm.Errorf("the status does not say that commit %s runs", commit)
		}
		return
	}

	tm.mustRun(fmt.Sprintf("git commit -qam 'bad change %d'", n))
	for _, step := range steps {
		if _, err := tm.run(step); err == nil {
			tm.Fatalf("the bad commit %d was shipped", n)
		}
	}
	tm.awaitCommit("shop", 3)
}

// ask sends a request to a site, at the next host.
func (tm *team) ask(method, site, path string) (*http.Response, error) {
	req, err := http.NewRequestWithContext(tm.Context(), method, "https://"+site+"."+teamZone+path, nil)
	if err != nil {
		return nil, err
	}
	resp, err := tm.client.Do(req)
	if err != nil {
		return nil, err
	}
	resp.Body.Close()
	return resp, errorIf(resp.StatusCode != http.StatusOK, resp.Status)
}

// awaitCommit waits until a site has answered with a commit from each host and each copy.
func (tm *team) awaitCommit(site string, n int) {
	waittest.For(tm.T, "the commit of "+site, func() error {
		for range 12 {
			if resp, err := tm.ask(http.MethodGet, site, "/health"); err != nil {
				return err
			} else if got := resp.Header.Get("Commit"); got != fmt.Sprint(n) {
				return fmt.Errorf("it is %s, want %d", got, n)
			}
		}
		return nil
	})
}

func (tm *team) order(site, item string) {
	if _, err := tm.ask(http.MethodPost, site, "/"+item); err != nil {
		tm.Fatal(err)
	}
}

// rows returns some orders of a project's database.
func (tm *team) rows(project, where string) string {
	return strings.Join(strings.Fields(tm.ganglion("exec", project+"/db", "--", "psql", "shop", "-Atc", "SELECT item FROM orders WHERE "+where)), " ")
}

// orderSteadily orders from production until stop is called. Each failure fails the test.
func (tm *team) orderSteadily() (stop func() (confirmed int)) {
	ctx, cancel := context.WithCancel(tm.Context())
	var running sync.WaitGroup
	var confirmed atomic.Int64
	tm.Cleanup(running.Wait)
	for range 2 {
		running.Go(func() {
			for n := 0; sleep.For(ctx, 100*time.Millisecond); n++ {
				if _, err := tm.ask(http.MethodPost, "shop", fmt.Sprint("/load-", n)); err == nil {
					confirmed.Add(1)
				} else if tm.Context().Err() == nil {
					tm.Errorf("an order at %s: %v", time.Now().Format(time.TimeOnly), err)
				}
			}
		})
	}
	return func() int {
		cancel()
		running.Wait()
		return int(confirmed.Load())
	}
}

// cannotChangeDatabase checks that the pipeline cannot run a command as the user of the database, and can read its output.
func (tm *team) cannotChangeDatabase() {
	tm.mustRun("ganglion logs prod/db | grep -q 'ready to accept connections'")
	for _, script := range []string{
		"ganglion exec prod/db -- id",
		"ganglion secret generate prod/db-password --replace",
		"echo id >>postgresql/start.sh; " + tm.section("Ship a commit")[1],
	} {
		if out, err := tm.run(script); err == nil || !strings.Contains(out, "operator ci") {
			tm.Errorf("%s is not denied: %v", script, err)
		}
	}
}

// followRequest finds the cause of a failed request with the token that only reads.
func (tm *team) followRequest() {
	tm.order("shop", "teapot")
	resp, err := tm.ask(http.MethodPost, "shop", "/teapot")
	if err == nil || resp == nil {
		tm.Fatalf("the second teapot: %v", err)
	}

	tm.env = slices.DeleteFunc(tm.env, func(variable string) bool { return strings.HasPrefix(variable, "GANGLION_") })
	tm.mustRun("ganglion login " + tm.admin.addr + " --token-file support.token")
	id, commands := "ID="+resp.Header.Get("X-Request-Id"), tm.section("Follow a request")
	waittest.For(tm.T, "the request and its cause", func() error {
		request, output := tm.mustRun(commands[0], id), tm.mustRun(commands[1], id)
		number := regexp.MustCompile(`\b503\b.*web(/\d)`).FindStringSubmatch(request)
		return errorIf(number == nil || !strings.Contains(output, "web"+number[1]) || !strings.Contains(output, "one_teapot"), request+output)
	})
}
