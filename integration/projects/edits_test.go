//go:build linux

package projects

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/edits"
)

var (
	editHistories = flag.Int("edits", 3, "the number of histories in TestModelOfProjectEditsMatchesRealDockerCompose")
	editSeed      = flag.Uint64("edits.seed", 1, "the seed of the first of them")
)

// editedImage is in no registry: the test moves the tag in the engine, as docker compose pull would.
const editedImage = "localhost/shop"

// TestModelOfProjectEditsMatchesRealDockerCompose runs the histories of TestRandomProjectEditsMatchAModelOfCompose under real docker compose, to show that their model
// is that of Compose.
func TestModelOfProjectEditsMatchesRealDockerCompose(t *testing.T) {
	if *compose == "" {
		t.Skip("needs dockerd and docker compose: make life runs it")
	}
	socket, _ := startEngine(t)
	for seed := *editSeed; seed < *editSeed+uint64(*editHistories); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			p := &dockerProject{t: t, socket: socket, home: t.TempDir()}
			p.importImages("1", "2", edits.Crash)
			defer p.run(*compose, "--project-name", "shop", "down", "--volumes", "--remove-orphans", "--timeout", "0")

			good, release := edits.First(), "1"
			p.up(good, release, true)
			for _, step := range edits.History(seed) {
				switch step.Kind {
				case edits.Edit, edits.DeleteTag: // Compose asks no registry for an image that the engine has
					good = step.Files
				case edits.EditNoPrune:
					good = step.Files
					p.up(good, release, false)
				case edits.MoveTag:
					good, release = step.Files, "2"
				case edits.BadImage:
					p.up(good, edits.Crash, true)
					good = step.Files
				default:
					p.up(step.Files, release, true)
				}
				p.up(good, release, true) // Compose has no other rollback
			}
		})
	}
}

// dockerProject is a project under docker compose, with its model.
type dockerProject struct {
	t            *testing.T
	socket, home string
	model        edits.Model
}

func (p *dockerProject) run(program string, args ...string) string {
	p.t.Helper()
	var errs strings.Builder
	cmd := exec.Command(program, args...)
	cmd.Env, cmd.Stderr = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + p.home, "DOCKER_HOST=" + p.socket}, &errs
	out, err := cmd.Output()
	if err != nil {
		p.t.Fatalf("%s: %v: %s", cmd, err, errs.String())
	}
	return string(out)
}

// importImages makes an image of the static busybox for each release.
func (p *dockerProject) importImages(releases ...string) {
	dir, archive := p.t.TempDir(), filepath.Join(p.home, "image.tar")
	busybox, err := os.ReadFile("/bin/busybox")
	if err := errors.Join(err, os.WriteFile(filepath.Join(dir, "busybox"), busybox, 0o755)); err != nil {
		p.t.Fatal(err)
	}
	write(p.t, dir, "shop", `case "$*" in *`+edits.Crash+`*) exit 1; esac; exec /busybox sleep 1d`)
	p.run("tar", "--create", "--file", archive, "--directory", dir, ".")

	for _, release := range releases {
		p.run("docker", "import", "--change", fmt.Sprintf(`ENTRYPOINT ["/busybox", "sh", "/shop", %q]`, release), archive, editedImage+":"+release)
	}
}

// up deploys a checkout, and compares the containers with the model.
func (p *dockerProject) up(files edits.Checkout, release string, prune bool) {
	p.t.Logf("up: %v, release %s, prune: %t", files, release, prune)
	p.run("docker", "tag", editedImage+":"+release, editedImage)
	p.run(*compose, "--project-directory", files.Write(p.t, editedImage),
		"up", "--detach", "--pull", "never", "--timeout", "0", fmt.Sprint("--remove-orphans=", prune))

	if release == edits.Crash {
		files.Crashing = files.Names()
	}
	for _, service := range files.Crashing {
		p.run("docker", "wait", "shop-"+service+"-1")
	}
	p.model.Up(files, release, prune)
	if err := p.model.Check(p.running()); err != nil {
		p.t.Fatal(err)
	}
}

func (p *dockerProject) running() map[string]edits.Observed {
	ids := strings.Fields(p.run("docker", "ps", "--quiet"))
	if len(ids) == 0 {
		return nil
	}
	var containers []struct {
		Config struct{ Env, Entrypoint []string }
		Mounts []struct{ Source, Destination string }
	}
	if err := json.Unmarshal([]byte(p.run("docker", slices.Insert(ids, 0, "inspect")...)), &containers); err != nil {
		p.t.Fatal(err)
	}

	services := map[string]edits.Observed{}
	for _, c := range containers {
		env, dirs := map[string]string{}, map[string]string{}
		for _, entry := range c.Config.Env {
			name, value, _ := strings.Cut(entry, "=")
			env[name] = value
		}
		for _, m := range c.Mounts {
			dirs[m.Destination] = m.Source
		}
		release := c.Config.Entrypoint[len(c.Config.Entrypoint)-1]
		services[env["NAME"]] = edits.Observed{Values: edits.Values{Release: release, Setting: env["SETTING"], Password: env["PASSWORD"]}, Dirs: dirs}
	}
	return services
}
