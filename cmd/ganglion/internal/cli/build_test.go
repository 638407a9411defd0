package cli

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/packages/image"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// buildRig runs commands on a declaration in dir. Its PATH has only the builders of the test.
type buildRig struct {
	t   *testing.T
	m   *virtual.Mesh
	dir string
	env map[string]string
}

func newBuildRig(t *testing.T, m *virtual.Mesh) *buildRig {
	m.Form()
	return &buildRig{t, m, t.TempDir(), map[string]string{"PATH": t.TempDir()}}
}

func (r *buildRig) write(name, text string) {
	path := filepath.Join(r.dir, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		r.t.Fatal(err)
	}
	writeFile(r.t, path, text)
}

// install makes a builder of a shell script.
func (r *buildRig) install(name, script string) {
	if err := os.WriteFile(filepath.Join(r.env["PATH"], name), []byte("#!/bin/sh\n"+script+"\n"), 0o700); err != nil {
		r.t.Fatal(err)
	}
}

// mock installs a builder that records its builds in dir/calls, and saves dir/image.tar.
func (r *buildRig) mock(name string) {
	r.install(name, fmt.Sprintf(`cd %q; case $1 in
build) { printf '[%%s]' %s "$@"; cat; echo; } >>calls; printf 'step \033[2J1\n' >&2; [ ! -e fail ] || { echo no such stage; exit 3; };;
save) cat image.tar;;
esac`, r.dir, name))
}

// calls returns the builds since its last call.
func (r *buildRig) calls() string {
	b, _ := os.ReadFile(filepath.Join(r.dir, "calls"))
	r.write("calls", "")
	return string(b)
}

func (r *buildRig) expect(code int, line string, texts ...string) string {
	r.t.Helper()
	var out bytes.Buffer
	c := &cli{in: strings.NewReader(""), out: &out, errs: &out, agent: r.m.Up()[0].Client, env: func(key string) (string, bool) {
		value, ok := r.env[key]
		return value, ok
	}}
	got := c.run(r.t.Context(), append(strings.Fields(line), r.dir))
	for _, text := range texts {
		if got != code || !strings.Contains(out.String(), text) {
			r.t.Fatalf("%s: exit %d, want %d and %q:\n%s", line, got, code, text, &out)
		}
	}
	return out.String()
}

func builtApp(name, fields string) string {
	return fmt.Sprintf("app %q {\n count = 0\n run {\n build {\n%s\n}\n}\n}\n", name, fields)
}

func TestApplyBuildsContainerImages(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 21}, func(t *testing.T, m *virtual.Mesh) {
		r := newBuildRig(t, m)
		const build = "context = \"-src\"\ndockerfile = \"-f\"\ntarget = \"--rm\"\nargs = { A = \"--b $${C}\" }\noptions = [\"--pull\"]"
		r.write("a.hcl", imageApp("cron", "web:latest", "")+builtApp("web", build)+builtApp("worker", build))
		r.write("image.tar", savedImage(t, native(image.Config{}), "one"))
		r.install("docker", "echo Client; echo Cannot connect to the Docker daemon >&2; exit 1")
		r.expect(exitFailed, "apply", "no builder that works (docker version: exit status 1: Cannot connect", "docker save web | ganglion image push web")
		r.mock("podman")
		r.expect(0, "validate", "-src is not a directory")
		r.expect(exitUsage, "apply", "app.web.run.build.context: ")
		r.write("-src/-f", "")
		if r.expect(0, "validate", ""); r.calls() != "" {
			t.Fatal("validate has built")
		}

		r.expect(0, "apply --detach", "building web with podman\n  step \\x1b[2J1\n", "+ app cron", "+ app worker")
		src, calls := filepath.Join(r.dir, "-src"), r.calls()
		if want := "[podman][build][--pull][--file=" + src + "/-f][--target=--rm][--build-arg=A=--b ${C}][--tag="; !strings.HasPrefix(calls, want) ||
			!strings.HasSuffix(calls, "][--]["+src+"]\n") || strings.Count(calls, "\n") != 1 {
			t.Errorf("builds: %s", calls)
		}
		r.mock("docker")
		r.expect(0, "plan", "building web with docker", "nothing to change")
		r.write("image.tar", savedImage(t, native(image.Config{}), "two"))
		r.env["GANGLION_BUILDER"] = "podman"
		r.expect(0, "apply --detach", "with podman", "layer 1 of 2 of web", "already there", "~ app cron", "~ app web", "~ app worker")
		r.write("fail", "")
		r.expect(exitFailed, "apply", "app.web.run.build: podman build: exit status 3: no such stage; nothing was changed")

		r.env["GANGLION_BUILDER"] = "buildah"
		r.expect(exitFailed, "apply", "GANGLION_BUILDER: buildah is not in PATH")
		r.env["GANGLION_BUILDER"] = "kaniko"
		r.expect(exitUsage, "apply", "write docker, podman")
		r.env["GANGLION_BUILDER"] = "none"
		r.write("a.hcl", builtApp("web", ""))
		digest := pushed(t, m, savedImage(t, native(image.Config{}), "three"), "web", "")
		r.expect(0, "apply --detach", "app web is not built", "web is now "+digest)

		raw := api.ApplyRequest{Intents: intent.Intents{Apps: []intent.App{{Name: "raw", Run: intent.Run{Build: &intent.Build{}}}}}}
		if err := m.Up()[0].Client.Post(t.Context(), "/v1/apply", nil, raw, nil); err == nil || !strings.Contains(err.Error(), "hosts build no images") {
			t.Errorf("the leader answers a build with %v", err)
		}
	})
}

func TestApplyWithBuildah(t *testing.T) {
	tiertest.Slow(t, "runs buildah")
	buildah, err := exec.LookPath("buildah")
	if err != nil || os.Geteuid() != 0 {
		t.Skip("needs buildah and root")
	}
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 22}, func(t *testing.T, m *virtual.Mesh) {
		r := newBuildRig(t, m)
		r.install("buildah", fmt.Sprintf(`exec %s --storage-driver=vfs --root=%s/root --runroot=%[2]s/run "$@"`, buildah, t.TempDir()))
		r.write("src/shop", "x")
		r.write("src/page", "one")
		r.write("src/Dockerfile", "FROM scratch AS small\nCOPY --chmod=755 shop /bin/shop\nCOPY page /page\nARG PORT\nEXPOSE ${PORT}\n"+
			"HEALTHCHECK CMD [\"/bin/shop\"]\nCMD [\"/bin/shop\"]\nFROM small\nCOPY missing /\n")
		base := strings.Replace(builtApp("base", "context = \"src\"\ntarget = \"small\"\nargs = { PORT = 8123 }"), "run {", "run {\nimage = \"shop-base:1\"", 1)
		r.write("a.hcl", base+builtApp("more", `inline = "FROM localhost/shop-base:1\nENV A=1\nEXPOSE 900$${A}\n"`))
		r.expect(exitChanges, "plan", "STEP 2/", "port-8123", "port-9001", "exec")
		r.expect(0, "apply --detach", "+ app base", "+ app more")
		r.expect(0, "plan", "nothing to change")
		r.write("src/page", "two")
		if out := r.expect(0, "apply --detach", "~ app base", "~ app more"); strings.Count(out, ", sent\n") != 1 || !strings.Contains(out, "already there") {
			t.Errorf("want one layer sent:\n%s", out)
		}
	})
}
