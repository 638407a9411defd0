package cli

import (
	"context"
	"flag"
	"fmt"
	"io"
	"log"
	"maps"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/edits"
	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/internal/packages/image"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

var (
	editHistories = flag.Int("edits", 3, "the number of histories in TestRandomProjectEditsMatchAModelOfCompose")
	editSeed      = flag.Uint64("edits.seed", 1, "the seed of the first of them")
)

// TestRandomProjectEditsMatchAModelOfCompose takes a project through random histories, and compares its copies with a model of Compose
// after each command.
func TestRandomProjectEditsMatchAModelOfCompose(t *testing.T) {
	for _, variable := range []string{"HOME", "DOCKER_CONFIG", "XDG_CACHE_HOME"} {
		t.Setenv(variable, t.TempDir())
	}
	histories := map[string][]edits.Step{"rare steps": rareSteps()}
	for seed := *editSeed; seed < *editSeed+uint64(*editHistories); seed++ {
		histories[fmt.Sprint(seed)] = edits.History(seed)
	}

	for title, seed := range map[string]uint64{
		"a volume takes the path of another": 880042, "a rollback of a service that has returned": 880053, "a prune that needs consent": 880268,
		"a rollback of a service in the app of a former one": 1798884372,
	} {
		histories[title] = edits.History(seed)
	}

	for title, steps := range histories {
		t.Run(title, func(t *testing.T) {
			t.Parallel()
			p := &editedProject{tag: newMovingTag(t, "1", "2", edits.Crash), release: "1", model: edits.Model{KeepsPassword: true}}
			cfg := virtual.Config{Hosts: 1, Seed: 1, Uncounted: true, Fault: p.recordStart, Entrypoint: sleepOrCrash}
			projectMesh(t, cfg, func(t *testing.T, m *virtual.Mesh) {
				p.t, p.m = t, m
				p.deploy(edits.First())
				for _, step := range steps {
					p.take(step)
				}
			})
		})
	}
}

// rareSteps returns a history of cases that few seeds draw.
func rareSteps() []edits.Step {
	files := func(services map[string]edits.Mounts, password string, crashing ...string) edits.Checkout {
		return edits.Checkout{Services: services, Password: &password, Crashing: crashing}
	}
	uploads := edits.Mounts{"/b": "uploads"}
	return []edits.Step{
		// The mesh takes all apps back by itself.
		{Kind: edits.BadRelease, Files: files(edits.First().Services, "wrong", "tool", "web")},
		// A new service has the rejected tag.
		{Kind: edits.BadImage, Files: files(map[string]edits.Mounts{"api": uploads, "web": {}}, "first")},
		// The former service lends a volume.
		{Kind: edits.BadRename, Files: files(map[string]edits.Mounts{"api": uploads, edits.Successor: {}}, "first", edits.Successor)},
		// Only a new service has the deleted tag.
		{Kind: edits.DeleteTag, Files: files(map[string]edits.Mounts{"db": {}}, "first")},
	}
}

// releaseOf returns the release of a copy's image.
func releaseOf(spec workload.Spec) string {
	files, _ := filepath.Glob(filepath.Join(spec.Package, "*", "release", "*"))
	if len(files) == 0 {
		return ""
	}
	return filepath.Base(files[0])
}

func crashes(spec workload.Spec) bool {
	return releaseOf(spec) == edits.Crash || slices.Contains(spec.Container.Args, edits.Crash)
}

func sleepOrCrash(spec workload.Spec) []string {
	if crashes(spec) {
		return []string{"exit", "1"}
	}
	return []string{"sleep"}
}

// movingTag is the tag latest in a registry of its own.
type movingTag struct {
	image string

	mu      sync.Mutex
	release string
}

// newMovingTag points the tag to the first of the releases.
func newMovingTag(t *testing.T, releases ...string) *movingTag {
	tag := &movingTag{release: releases[0]}
	store := registry.New(registry.Logger(log.New(io.Discard, "", 0)))
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		tag.mu.Lock()
		r.URL.Path = strings.Replace(r.URL.Path, "latest", tag.release, 1)
		tag.mu.Unlock()
		store.ServeHTTP(w, r)
	}))
	server.Config.SetKeepAlivesEnabled(false) // an open connection would stop the virtual clock
	server.Start()
	t.Cleanup(server.Close)

	repository := server.Listener.Addr().String() + "/shop:"
	for _, release := range releases {
		archive := savedImage(t, native(image.Config{Entrypoint: []string{"sleep"}}), "bin/sleep", "release/"+release)
		im, err := tarball.Image(func() (io.ReadCloser, error) { return io.NopCloser(strings.NewReader(archive)), nil }, nil)
		if err != nil {
			t.Fatal(err)
		}
		ref, _ := name.NewTag(repository + release)
		if err := remote.Write(ref, im); err != nil {
			t.Fatal(err)
		}
	}
	tag.image = repository + "latest"
	return tag
}

// moveTo moves the tag. A release that the registry lacks deletes it.
func (tag *movingTag) moveTo(release string) {
	tag.mu.Lock()
	defer tag.mu.Unlock()
	tag.release = release
}

// editedProject is a project on a mesh, with its model.
type editedProject struct {
	keepsImage bool // the tag names an image that crashes, so the user adds --pull missing

	t       *testing.T
	m       *virtual.Mesh
	tag     *movingTag
	story   []string
	started sync.Map          // the last workload.Spec, by copy and version
	appOf   map[string]string // the app of each running service; a renamed service keeps its app

	model   edits.Model
	files   edits.Checkout // the last ones that worked
	release string         // the last one that worked
}

func (p *editedProject) take(step edits.Step) {
	p.story = append(p.story, "# "+string(step.Kind))
	switch step.Kind {
	case edits.EditNoPrune:
		p.deployWithoutPrune(step.Files)
	case edits.MoveTag:
		p.release = "2"
		p.tag.moveTo(p.release)
	case edits.DeleteTag:
		p.tag.moveTo("deleted")
	case edits.WrongRelease:
		p.deployAndRollBack(step.Files)
		return
	case edits.BadImage:
		p.tag.moveTo(edits.Crash)
		p.failAndRollBack(p.files)
		p.failAndRollBack(p.files) // a pipeline that runs again retries the image
		p.keepsImage = true
		defer func() {
			p.keepsImage = false
			p.tag.moveTo(p.release)
		}()
		p.deployWithoutEnv()
	case edits.BadRelease:
		p.failAndRollBack(step.Files)
		p.deployWithoutEnv()
		return
	case edits.BadRename:
		p.failToRename(step.Files)
		return
	}
	p.deploy(step.Files)
}

func (p *editedProject) run(line string) result {
	got, _ := onMesh(p.t, p.m, "", strings.Fields(line)...)
	p.story = append(p.story, fmt.Sprintf("$ %s: exit %d\n%s", line, got.code, got.errs))
	return got
}

func (p *editedProject) failf(format string, args ...any) {
	p.t.Helper()
	status := p.run("status")
	p.t.Fatalf("%s\n%s\n%s", fmt.Sprintf(format, args...), strings.Join(p.story, "\n"), status.out)
}

// apply applies files with the pull policy that their plan advises, and agrees if the command asks for that. It returns the
// text of that refusal, which must have changed nothing.
func (p *editedProject) apply(files edits.Checkout, flags string) (got result, refusal string) {
	p.story = append(p.story, "files: "+files.String())
	args := flags + " " + files.Write(p.t, p.tag.image)
	switch advice := p.run("plan " + args).errs; {
	case p.keepsImage, strings.Contains(advice, "add --pull missing"):
		args += " --pull missing"
	case strings.Contains(advice, "the present image stays"):
		args += " --pull always"
	}

	return p.runAccepting("apply " + args)
}

// runAccepting runs a command. If that is refused for risks, it accepts them, and also returns a refusal that --yes would lift.
func (p *editedProject) runAccepting(line string) (got result, refusal string) {
	before := p.run("show").out
	got = p.run(line)
	flag := regexp.MustCompile(`to go on anyway, say .*(--accept \S+)`).FindStringSubmatch(got.errs)
	if got.code == 0 || flag == nil {
		return got, ""
	}
	if p.run("show").out != before {
		p.failf("the refused command has changed the declarations")
	}
	if strings.Contains(flag[1], "volume-files") || strings.Contains(flag[1], "prune-data") {
		refusal = got.errs
	}
	return p.run(line + " " + flag[1]), refusal
}

// deploy applies files that work, and prunes.
func (p *editedProject) deploy(files edits.Checkout) {
	got, refusal := p.apply(files, "--prune")
	if got.code != 0 {
		p.failf("the apply has failed")
	}
	p.files = files
	p.model.Up(files, p.release, true)
	p.forgetUnmounted(refusal)
	p.check()
}

// forgetUnmounted lets the project lose the volumes that no service mounts, if the user was asked.
func (p *editedProject) forgetUnmounted(refusal string) {
	if lost := p.model.ForgetUnmounted(); len(lost) > 0 && refusal == "" {
		p.failf("the project has given up %v without a question", lost)
	}
}

// deployWithoutPrune expects the dropped services to run on, or a refusal that names --prune.
func (p *editedProject) deployWithoutPrune(files edits.Checkout) {
	got, refusal := p.apply(files, "")
	if got.code == 0 {
		p.model.Up(files, p.release, false)
		maps.DeleteFunc(p.model.Services, func(service string, _ edits.Service) bool {
			return strings.Contains(got.errs, "former service "+service)
		})
		if refusal != "" { // otherwise a dropped app may still have the files, and the prune must ask
			p.model.ForgetUnmounted()
		}
	} else if !strings.Contains(got.errs, "--prune") {
		p.failf("the apply has failed")
	}
	p.check()
}

// deployAndRollBack rolls back a release that runs.
func (p *editedProject) deployAndRollBack(files edits.Checkout) {
	earlier, earlierFiles := p.model, p.files
	p.deploy(files)

	got := p.run("rollback shop/ --accept secret-change")
	if got.code != 0 {
		if !strings.Contains(got.errs, "shop-") {
			p.failf("the rollback does not name the apps that stay")
		}
		// The mesh may have either password now.
		earlierFiles.Password = new(earlier.Services[earlierFiles.Names()[0]].Password)
		p.model.RollBack(earlier)
		p.model.ForgetUnmounted()
		p.deploy(earlierFiles)
		return
	}

	// A rollback removes no app. It must name each new one.
	released, running := p.model.Services, p.running()
	p.model.RollBack(earlier)
	for service, state := range released {
		if _, runs := running[service]; runs && earlierFiles.Services[service] == nil && strings.Contains(got.errs, p.appOf[service]) {
			p.model.Services[service] = state
		}
	}
	p.model.ForgetUnmounted()
	p.check()
	if earlierFiles.Password == nil && earlier.Services[earlierFiles.Names()[0]].Password == "" {
		earlierFiles.Password = new("") // the mesh has no empty secret to go back to
	}
	p.deploy(earlierFiles)
}

// failAndRollBack applies a release that crashes.
func (p *editedProject) failAndRollBack(files edits.Checkout) {
	if got, _ := p.apply(files, "--prune"); got.code == 0 {
		p.failf("the apply of a release that crashes has succeeded")
	}
	if p.run("rollback shop/ --accept secret-change").code != 0 {
		p.failf("the rollback has failed")
	}
	p.check()
}

// deployWithoutEnv applies the present files without a password. That of a release which was rolled back must not return.
func (p *editedProject) deployWithoutEnv() {
	withoutEnv := p.files
	withoutEnv.Password = nil
	p.deploy(withoutEnv)
}

// failToRename applies a renamed service that crashes, twice as a pipeline would. The former service must run on.
func (p *editedProject) failToRename(files edits.Checkout) {
	for range 2 {
		if got, _ := p.apply(files, "--prune"); got.code == 0 {
			p.failf("the apply of a service that crashes has succeeded")
		}
		p.check()
	}
	p.deploy(p.files)
}

func (p *editedProject) recordStart(part string, input any) {
	if spec, ok := input.(workload.Spec); ok && part == "start" {
		p.started.Store(spec.ID.String()+spec.Version, spec)
	}
}

func (p *editedProject) check() {
	if err := p.model.Check(p.running()); err != nil {
		p.failf("%v", err)
	}
	virtual.Sleep(time.Minute) // the host notices the files
}

// running returns the services that have a ready copy.
func (p *editedProject) running() map[string]edits.Observed {
	var apps []topology.AppStatus
	p.m.Await(time.Minute, "the status", func(ctx context.Context) error { return p.m.Get(ctx, "/v1/status", nil, &apps) })

	services := map[string]edits.Observed{}
	p.appOf = map[string]string{}
	for _, app := range apps {
		for _, c := range app.Copies {
			started, _ := p.started.Load(c.ID + c.Version)
			if spec, ok := started.(workload.Spec); ok && c.Ready && !crashes(spec) {
				services[spec.Env["NAME"]] = p.observe(spec)
				p.appOf[spec.Env["NAME"]] = app.App
			}
		}
	}
	return services
}

func (p *editedProject) observe(spec workload.Spec) edits.Observed {
	values := edits.Values{Release: releaseOf(spec), Setting: spec.Env["SETTING"], Password: spec.Env["PASSWORD"]}
	for _, secret := range spec.Secrets {
		if secret.Env == "PASSWORD" {
			values.Password = string(secret.Value)
		}
	}

	dirs := map[string]string{}
	for _, v := range spec.Volumes {
		dirs[v.Path] = filepath.Join(p.m.Host("h1").CopyDir(spec.ID.String()), workload.VolumesDir, v.Name)
	}
	for _, b := range spec.Binds {
		dirs[b.Path] = b.HostPath()
	}
	return edits.Observed{Values: values, Dirs: dirs}
}
