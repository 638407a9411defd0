//go:build linux

package projects

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/images"
)

var compose = flag.String("compose", "", "compare the life of a project with that under this docker-compose, as make life does")

// differences has the observations in which a project may differ from one under Docker, each with
// words of docs/reference/compose.md and of the output of apply or plan. A key is "STEP: OBSERVATION".
var differences = map[string]struct{ page, apply, plan string }{
	`.*: local (site/cache.css|backups/dump.sql|settings.json)`: {
		page: "and no longer to your directory", apply: "writes will not reach ./backups, ./settings.json, ./site",
	},
	`up again: file /outside`: {page: "`ganglion stop` keeps them"},
}

func TestDifferencesFromComposeAreDocumented(t *testing.T) {
	page, err := os.ReadFile("../../docs/reference/compose.md")
	for keys, words := range differences {
		if !strings.Contains(string(page), words.page) {
			t.Errorf("%s: docs/reference/compose.md lacks %q (%v)", keys, words.page, err)
		}
	}
}

// life is the project in testdata/life, under docker compose or under ganglion.
type life struct {
	*mesh    // for Docker, only its address and its network namespace
	dir      string
	registry *images.Registry
	command  func(ctx context.Context, args ...string) *exec.Cmd
	verbs    map[string]string // the command lines that differ
	said     string            // the output of each up
	started  string            // when the database last started
	facts    map[string]string // of the present step
	failed   bool
}

// TestProjectLifecycleMatchesRealDockerCompose takes one project through the same steps under real docker compose and under
// ganglion, and compares files, owners, rows and answers after each.
func TestProjectLifecycleMatchesRealDockerCompose(t *testing.T) {
	if *compose == "" {
		t.Skip("needs dockerd and docker compose: make life runs it")
	}
	theirs, ours := underDocker(t), underGanglion(t)
	variant := func(version string) string {
		program, err := os.ReadFile("testdata/life.sh")
		if err != nil {
			t.Fatal(err)
		}
		// The image makes /run/postgresql through a link, which the overlay of dockerd does not follow.
		return images.Variant(t, "postgres", map[string][]byte{"version": []byte(version), "usr/local/bin/shop": program, "run/postgresql/.keep": nil})
	}
	first, second, web := variant("1"), variant("2"), images.Archive(t, "nginx")
	for _, l := range []*life{theirs, ours} {
		for name, archive := range map[string]string{"db:latest": first, "app:1": first, "app:2": second, "web:1": web} {
			l.registry.Push(t, archive, name)
		}
	}
	planned := ours.plan()

	seen := map[string]bool{}
	for _, step := range []struct {
		name string
		do   func(*life)
	}{
		{"run", func(l *life) { l.facts["tool"] = l.do("select 'before the first up'", "run", "tool") }},
		{"up", func(l *life) { l.up("1 hello") }},
		{"write", (*life).write},
		{"edit", func(l *life) {
			l.registry.Push(t, second, "db:latest")
			l.edit(".env", "hello", "welcome")
			l.edit("site/theme.css", "first", "second")
			l.up("1 welcome")
		}},
		{"new image", func(l *life) { l.edit(".env", "RELEASE=1", "RELEASE=2"); l.up("2 welcome") }},
		{"restart", func(l *life) {
			l.do("", "exec", "-T", "app", "touch", "/outside")
			l.do("", "restart")
			l.ready("2 welcome")
		}},
		{"down", func(l *life) { l.do("", "down") }},
		{"up again", func(l *life) { l.edit("nginx.conf", "first", "second"); l.up("2 welcome") }},
	} {
		begun := time.Now()
		var both sync.WaitGroup
		for _, l := range []*life{theirs, ours} {
			both.Go(func() {
				l.facts = map[string]string{}
				step.do(l)
				l.observe(step.name != "run" && step.name != "down")
			})
		}
		if both.Wait(); theirs.failed || ours.failed {
			t.Fatalf("%s: the step has failed; apply has said:\n%s", step.name, ours.said)
		}
		all := maps.Clone(theirs.facts)
		maps.Copy(all, ours.facts)
		t.Logf("%s: %d observations, after %v", step.name, len(all), time.Since(begun).Round(time.Second))
		for _, key := range slices.Sorted(maps.Keys(all)) {
			known := theirs.facts[key] == ours.facts[key]
			for keys, words := range differences {
				if !known && regexp.MustCompile("^("+keys+")$").MatchString(step.name+": "+key) {
					known, seen[keys] = strings.Contains(ours.said, words.apply) && strings.Contains(planned, words.plan), true
				}
			}
			if !known {
				t.Errorf("%s: %s: Docker has %q, ganglion %q", step.name, key, theirs.facts[key], ours.facts[key])
			}
		}
	}
	for keys := range differences {
		if !seen[keys] {
			t.Errorf("no difference in %s; remove it from the list", keys)
		}
	}
	t.Logf("at the end: %q\napply has said:\n%s", ours.facts, ours.said)
}

func underDocker(t *testing.T) *life {
	socket, netns := startEngine(t)
	l := newLife(&mesh{t: t, addr: "127.0.0.1", netns: netns})
	l.verbs = map[string]string{"up": "up -d", "run": "run --rm -T", "logs": "logs --tail 10"}
	l.command = func(ctx context.Context, args ...string) *exec.Cmd {
		cmd := exec.CommandContext(ctx, *compose, args...)
		cmd.Env = append([]string{"PATH=" + os.Getenv("PATH"), "HOME=" + l.dir, "DOCKER_HOST=" + socket, "COMPOSE_PROGRESS=quiet"}, l.env...)
		return cmd
	}
	t.Cleanup(func() { l.attempt("", "down", "--timeout", "0") })
	return l
}

func underGanglion(t *testing.T) *life {
	l := newLife(processMesh(t, 1))
	none := "unix://" + filepath.Join(t.TempDir(), "none")
	l.env = append(l.env, "DOCKER_HOST="+none, "CONTAINER_HOST="+none)
	l.verbs = map[string]string{"up": "apply --start compose.yaml", "down": "stop shop", "restart": "restart shop", "logs": "logs --tail 10 shop"}
	l.command = l.mesh.command
	return l
}

// newLife makes the project's directory, as user 1000 has it, and a registry.
func newLife(m *mesh) *life {
	t := m.t
	l := &life{mesh: m, dir: t.TempDir(), registry: images.StartRegistry(t, images.RegistryOptions{Netns: filepath.Base(m.netns)})}
	l.env = []string{"DOCKER_CONFIG=" + l.registry.DockerConfig, "REGISTRY=" + l.registry.Addr}
	err := errors.Join(os.CopyFS(l.dir, os.DirFS("testdata/life")), os.Mkdir(filepath.Join(l.dir, "backups"), 0o750))
	for _, name := range []string{"site", "site/theme.css", "backups", "settings.json"} {
		err = errors.Join(err, os.Chown(filepath.Join(l.dir, name), 1000, 1000))
	}
	if err != nil {
		t.Fatal(err)
	}
	write(t, l.dir, ".env", "DB_PASSWORD="+password+"shop\nRELEASE=1\nGREETING=hello\n")
	return l
}

// attempt runs a command of docker compose, or its counterpart, in the project's directory.
func (l *life) attempt(stdin, verb string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	if line, ok := l.verbs[verb]; ok {
		verb = line
	}
	cmd := l.command(ctx, append(strings.Fields(verb), args...)...)
	var errs strings.Builder
	cmd.Dir, cmd.Stdin, cmd.Stderr = l.dir, strings.NewReader(stdin), &errs
	out, err := cmd.Output()
	if verb == l.verbs["up"] || verb == "run" {
		l.said += errs.String() + string(out)
	}
	if err != nil {
		err = fmt.Errorf("%s: %w: %s%s", cmd, err, out, errs.String())
	}
	return string(out), err
}

// plan returns the output of ganglion's plan, which exits with 2 because the project is new.
func (l *life) plan() string {
	cmd := l.command(l.t.Context(), "plan", "compose.yaml")
	cmd.Dir = l.dir
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != 2 {
		l.t.Fatalf("%s: %v: %s", cmd, err, out)
	}
	return string(out)
}

func (l *life) do(stdin, verb string, args ...string) string {
	out, err := l.attempt(stdin, verb, args...)
	l.check(err)
	return out
}

// check ends the test after the present step if err is set.
func (l *life) check(err error) {
	if err != nil && !l.failed {
		l.failed = true
		logs, _ := l.attempt("", "logs")
		l.t.Errorf("%v\n%s", err, logs)
	}
}

func (l *life) edit(name, old, text string) {
	path := filepath.Join(l.dir, name)
	was, err := os.ReadFile(path)
	l.check(errors.Join(err, os.WriteFile(path, []byte(strings.Replace(string(was), old, text, 1)), 0o644)))
}

func (l *life) up(state string) {
	l.do("", "up")
	l.ready(state)
}

// ready waits until the app has migrated and names a state, and the web server answers.
func (l *life) ready(state string) {
	var err error
	for end := time.Now().Add(patience / 2); !l.failed && time.Now().Before(end); <-time.After(2 * time.Second) {
		_, err = l.attempt("", "exec", "-T", "app", "grep", "-x", state, "/dev/shm/ready")
		if _, refused := l.fetch(site8080+"/edition", nil); errors.Join(err, refused) == nil {
			return
		} else if err == nil {
			err = refused
		}
	}
	l.check(err)
}

const site8080 = "http://shop.test:8080"

// write does what users of the shop, and its administrator, do.
func (l *life) write() {
	l.do("insert into posts values ('first'), ('second')", "exec", "-T", "-u", "postgres", "db", "psql")
	l.facts["write"] = l.do("a picture", "exec", "-T", "-u", "1000:1000", "-e", "NOTE=written", "app", "sh", "-c",
		`cat >/uploads/1.jpg; for f in /site/cache.css /backups/dump.sql /settings.json; do echo $NOTE >$f || echo no $f; done; id -u`)
	l.facts["tool"] = l.do("select count(*) from posts", "run", "tool")
}

// listFiles prints a line for each file: its path, a tab, its owner and mode, and its content.
const listFiles = `for f in $(find "$@" 2>/dev/null); do printf '%s\t%s %s\n' $f "$(stat -c '%u:%g %a' $f)" "$(cat $f 2>/dev/null)"; done`

// observe records the facts that are compared.
func (l *life) observe(running bool) {
	files := func(prefix, list string) {
		for line := range strings.Lines(list) {
			path, about, _ := strings.Cut(strings.TrimSpace(line), "\t")
			l.facts[prefix+path] = about
		}
	}
	local := exec.Command("sh", "-c", listFiles, "-", "site", "backups", "settings.json")
	local.Dir = l.dir
	list, err := local.Output()
	l.check(err)
	files("local ", string(list))
	for _, path := range []string{"/edition", "/1.jpg"} {
		body, err := l.fetch(site8080+path, nil)
		l.facts["answer "+path] = fmt.Sprint(err == nil, " ", body)
	}
	if !running {
		_, err := l.attempt("", "exec", "-T", "app", "true")
		l.facts["app runs"] = fmt.Sprint(err == nil)
		return
	}
	files("file ", l.do("", "exec", "-T", "app", "sh", "-c", listFiles, "-", "/uploads", "/site", "/backups", "/settings.json", "/outside", "/version"))
	l.facts["database"] = l.do("", "exec", "-T", "db", "sh", "-c", "cat /version; stat -c ' %u:%g %a' /var/lib/postgresql/data")
	l.facts["rows"] = l.do("select * from posts order by title", "exec", "-T", "app", "psql", "-At")
	started := l.do("select pg_postmaster_start_time()", "exec", "-T", "app", "psql", "-At")
	l.facts["the database has restarted"], l.started = fmt.Sprint(started != l.started), started
}
