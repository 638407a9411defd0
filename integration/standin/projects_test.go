//go:build linux

package standin_test

import (
	"bytes"
	"cmp"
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
	"syscall"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/composetest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

var (
	projectsDir = flag.String("projects", "testdata", "a directory with one Compose project in each subdirectory")
	only        = flag.String("only", "", "a pattern for the names of the projects to deploy")
	patience    = flag.Duration("patience", waittest.Timeout, "how long a check that fails is repeated")
	hostCount   = flag.Int("hosts", 1, "the hosts of each mesh")
)

// TestComposeProjectsRunAsDeclaredOrAreRefusedCleanly deploys each project on a mesh of its own. A project passes if its copies see what
// they would see under Docker, and a second apply changes nothing. It counts as prepared if it needs
// a step on the hosts or in the mesh first. A refusal must name a line and change nothing. If the project has a
// file REFUSED.txt, the refusal must contain that text; the projects in testdata need one to be refused.
func TestComposeProjectsRunAsDeclaredOrAreRefusedCleanly(t *testing.T) {
	work := os.Getenv(privateRoot)
	if work == "" {
		dir, err := filepath.Abs(*projectsDir)
		if err != nil {
			t.Fatal(err)
		}
		inPrivateRoot(t, dir)
		return
	}
	syscall.Umask(0) // each user of a container may write to the stand-ins
	rig.New(t, 1)    // skips the test where no rig can run
	probe, err := os.ReadFile(filepath.Join(work, "probe"))
	dirs, listErr := os.ReadDir(filepath.Join(work, "projects"))
	if err = errors.Join(err, listErr); err != nil {
		t.Fatal(err)
	}
	var mu sync.Mutex
	outcomes := map[string]string{}
	t.Cleanup(func() { printTable(outcomes) })
	for _, dir := range dirs {
		if !dir.IsDir() || !regexp.MustCompile(*only).MatchString(dir.Name()) {
			continue
		}
		t.Run(dir.Name(), func(t *testing.T) {
			t.Parallel()
			d := &deployment{t: t, dir: filepath.Join(work, "projects", dir.Name()), probe: probe, steps: map[string]bool{}, outcome: "failed: see above"}
			defer func() {
				mu.Lock()
				defer mu.Unlock()
				outcomes[dir.Name()] = d.outcome
			}()
			d.run()
		})
	}
}

func printTable(outcomes map[string]string) {
	count := map[string]int{}
	for _, name := range slices.Sorted(maps.Keys(outcomes)) {
		kind, detail, _ := strings.Cut(outcomes[name], ": ")
		detail, _, _ = strings.Cut(detail, "\n")
		fmt.Printf("%-40s %-8s %.170s\n", name, kind, detail)
		count[kind]++
	}
	fmt.Printf("%d passed, %d after a step of the user, %d refused, %d failed, %d skipped\n",
		count["passed"], count["prepared"], count["refused"], count["failed"], count["skipped"])
}

// deployment is one project on its mesh.
type deployment struct {
	reading
	t       *testing.T
	dir     string
	probe   []byte
	rig     *rig.Rig
	hosts   []*rig.Host
	lan     *rig.Host                     // a machine outside of the mesh
	apps    map[string]topology.AppStatus // by service
	stores  map[string]string             // of the marks that were created
	missing []string                      // paths of the host that Docker would make
	steps   map[string]bool               // that the user had to take
	outcome string
}

func (d *deployment) must(err error) {
	if err != nil {
		d.t.Helper()
		d.outcome = "failed: " + err.Error()
		d.t.Fatal(err)
	}
}

func (d *deployment) run() {
	var err error
	if d.Project, err = composetest.Load(d.dir, map[string]string{"HOME": os.Getenv("HOME"), "PWD": d.dir}); err != nil {
		if *projectsDir == "testdata" {
			d.must(err)
		}
		d.outcome = "skipped: Compose refuses it: " + err.Error()
		return
	}
	if name := d.lackedDevice(); name != "" {
		d.outcome = "skipped: this machine has no " + name
		return
	}
	d.makeFiles()
	d.start()
	d.supply()
	err = d.applyAsAdvised()
	d.readApps()
	want, _ := os.ReadFile(filepath.Join(d.dir, "REFUSED.txt")) // it is optional
	cause := cmp.Or(strings.TrimSpace(string(want)), d.needsDocker())
	switch line := refusal.FindStringSubmatch(fmt.Sprint(err)); {
	case err == nil && cause != "":
		d.must(fmt.Errorf("apply succeeds, want a refusal for %s", cause))
	case err == nil:
	case lacksCapability.MatchString(err.Error()):
		d.outcome = "skipped: this machine cannot " + lacksCapability.FindStringSubmatch(err.Error())[1]
		return
	case len(d.apps) > 0, line == nil, !strings.Contains(err.Error(), cause), cause == "" && *projectsDir == "testdata":
		d.must(err)
	default:
		d.outcome = "refused: " + line[1]
		return
	}
	d.stores = map[string]string{}
	d.each(d.checkStart)
	d.each(d.checkInside)
	d.each(d.checkPorts)
	d.checkHosts()
	d.applyAgain()
	d.each(d.checkInside)
	d.outcome = d.passed()
}

var (
	refusal         = regexp.MustCompile(`^apply: exit status 2: .*?([\w./-]+:[0-9]+: .*)`)
	lacksCapability = regexp.MustCompile(`(give the capability \w+): the agent does not have it`)
)

// each repeats a check of each service until it passes. Names and ports follow a start after a moment.
func (d *deployment) each(check func(service) error) {
	var all []error
	deadline := time.Now().Add(*patience)
	for _, s := range d.services() {
		err := check(s)
		for pause := 200 * time.Millisecond; err != nil && time.Now().Before(deadline); pause = min(2*pause, 10*time.Second) {
			<-time.After(pause) // longer than in waittest, because each try starts programs
			d.readApps()
			err = check(s)
		}
		if err != nil {
			all = append(all, fmt.Errorf("%s: %w", s.Name, err))
		}
	}
	d.must(errors.Join(all...))
}

// supply gives the mesh the images and the external secrets of the project, and the user a builder.
func (d *deployment) supply() {
	pushed := map[string]bool{}
	for _, s := range d.services() {
		for _, f := range d.files(s) {
			if f.External {
				_, err := d.ganglion([]byte(externalValue(f)), "secret", "set", "--if-missing", secretName(f.Name))
				d.steps["secret set"] = true
				d.must(err)
			}
		}
		switch name := imageOf(s); {
		case pushed[name]:
		case name == "":
			d.makeBuilder(d.image(name))
		default:
			_, err := d.ganglion(d.image(name), "image", "push", name)
			d.must(err)
		}
		pushed[imageOf(s)] = true
	}
}

func secretName(external string) string {
	return strings.Trim(regexp.MustCompile(`[^a-z0-9]+`).ReplaceAllString(strings.ToLower(external), "-"), "-")
}

// ganglion runs a command in the project's directory, on the first host. That host reaches no registry.
func (d *deployment) ganglion(stdin []byte, args ...string) (string, error) {
	h := d.hosts[0]
	cmd := exec.CommandContext(d.t.Context(), "nsenter", append([]string{"--net=" + h.Netns(), "--", h.Binary}, args...)...)
	cmd.Env = []string{"PATH=" + filepath.Join(h.Dir, "bin"), "HOME=" + os.Getenv("HOME"), "PWD=" + d.dir, "TMPDIR=" + h.Dir, "GANGLION_ADDR=unix:" + h.Socket()}
	var out, errs bytes.Buffer
	cmd.Dir, cmd.Stdin, cmd.Stdout, cmd.Stderr = d.dir, bytes.NewReader(stdin), &out, &errs
	if err := cmd.Run(); err != nil {
		return "", fmt.Errorf("%s: %w: %s%s", args[0], err, &errs, &out)
	}
	return out.String(), nil
}

// readApps reads the status of the app of each service.
func (d *deployment) readApps() {
	var all []topology.AppStatus
	rig.Await(d.t, func() error { return d.hosts[0].Get("/v1/status", &all) })
	d.apps = map[string]topology.AppStatus{}
	for _, app := range all {
		d.apps[cmp.Or(app.ServiceName, app.App)] = app
	}
}
