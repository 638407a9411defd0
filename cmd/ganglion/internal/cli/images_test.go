package cli

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"
	"unicode"

	"github.com/creack/pty"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/internal/packages/image"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// tarOf returns a tar of executable files.
func tarOf(files map[string]string) string {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, name := range slices.Sorted(maps.Keys(files)) {
		w.WriteHeader(&tar.Header{Name: name, Mode: 0o755, Size: int64(len(files[name]))})
		w.Write([]byte(files[name]))
	}
	w.Close()
	return b.String()
}

func sumOf(s string) string { return fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(s))) }

// savedImage returns the output of docker save for an image with /bin/shop, and one more layer
// for each file. It has the same layers for all architectures in configs.
func savedImage(t *testing.T, configs []image.Platform, files ...string) string {
	tiertest.NeedRoot(t, "to unpack an image")
	archive, layers, ids := map[string]string{}, []string{}, []string{}
	for i, file := range append([]string{"bin/shop"}, files...) {
		name, layer := fmt.Sprint(i, "/layer.tar"), tarOf(map[string]string{file: "x"})
		archive[name], layers, ids = layer, append(layers, name), append(ids, sumOf(layer))
	}
	var manifest []any
	for _, p := range configs {
		if p.Config.Cmd == nil {
			p.Config.Cmd = []string{"/bin/shop"}
		}
		archive[p.Arch+".json"] = mustJSON(t, map[string]any{"os": "linux", "architecture": p.Arch, "config": p.Config, "rootfs": map[string]any{"diff_ids": ids}})
		manifest = append(manifest, map[string]any{"Config": p.Arch + ".json", "Layers": layers})
	}
	archive["manifest.json"] = mustJSON(t, manifest)
	return tarOf(archive)
}

func native(c image.Config) []image.Platform {
	return []image.Platform{{Arch: runtime.GOARCH, Config: c}}
}

// imageApp declares an app without copies, so that no host unpacks its image.
func imageApp(name, image, fields string) string {
	return fmt.Sprintf("app %q {\n count = 0\n run {\n image = %q\n%s\n}\n}\n", name, image, fields)
}

func pushed(t *testing.T, m *virtual.Mesh, archive, name, sent string) string {
	t.Helper()
	r, _ := onMesh(t, m, archive, "image", "push", name)
	if r.code != 0 || len(r.out) != len(sumOf(""))+1 || !strings.Contains(r.errs, "of which "+sent) {
		t.Fatalf("want %s sent: %+v", sent, r)
	}
	return strings.TrimSpace(r.out)
}

func TestImageSubcommandsPushAndListImagesAndRefuseBadInput(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 3, Seed: 20}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		expect(t, m, 0, "[]", "", "image list --json")
		expect(t, m, exitUsage, "docker save", "", "image push shop")
		expect(t, m, exitUsage, "not the name of an image", "", "image push ./shop.tar")
		expect(t, m, exitUsage, "the hosts need linux/"+runtime.GOARCH, savedImage(t, []image.Platform{{Arch: "s390x"}}), "image push shop")

		one, two := savedImage(t, native(image.Config{}), "one"), savedImage(t, native(image.Config{}), "two")
		first := pushed(t, m, one, "docker.io/team/shop", "4")
		pushed(t, m, one, "team/shop", "0 B")
		var stored []api.Artifact
		if err := m.Up()[0].Client.Get(t.Context(), "/v1/artifacts", nil, &stored); err != nil || len(stored) != 3 {
			t.Fatalf("%+v, %v", stored, err)
		}
		for _, a := range stored {
			if len(a.Hosts) < 2 {
				t.Errorf("one host has %+v", a)
			}
		}
		expect(t, m, 0, `"name": "team/shop:latest"`, one, "image push team/shop --json")
		expect(t, m, 0, "team/shop:latest  "+first[:19], "", "image list")

		a, b := imageApp("a", "team/shop", ""), imageApp("b", "team/shop", "")
		expect(t, m, exitUsage, `app.a.run.user: the image has no user "ann"`, imageApp("a", "team/shop", `user = "ann"`), "apply -")
		expect(t, m, 0, "+ app b", a+b, "apply - --detach")
		expect(t, m, 0, "nothing to change", a+b, "plan -")
		second := pushed(t, m, two, "team/shop", "2")
		moved := "team/shop is now " + second + ", was " + first + "\n"
		expect(t, m, exitChanges, moved, a, "plan -")
		if r, _ := onMesh(t, m, a, "plan", "-", "--json"); !json.Valid([]byte(r.out)) {
			t.Errorf("%+v", r)
		}
		expect(t, m, 0, moved, a, "apply - --detach")
		expect(t, m, exitChanges, moved, b, "plan -") // whatever app a runs
		expect(t, m, 0, "nothing to change", imageApp("b", "team/shop", fmt.Sprintf("digest = %q", first)), "plan -")

		expect(t, m, 0, "team/shop:latest: removed", "", "image remove team/shop")
		expect(t, m, exitFailed, "no image was pushed under that name", "", "image remove team/shop")
		expect(t, m, 0, "app b", "", "image list")
		expect(t, m, 0, "+ app c", imageApp("c", second, ""), "apply - --detach")
		expect(t, m, exitFailed, "push it again", imageApp("d", sumOf("none"), ""), "apply -")

		here, there := writeFile(t, filepath.Join(t.TempDir(), "wiki.tar"), one), writeFile(t, filepath.Join(t.TempDir(), "wiki.tar"), one)
		expect(t, m, 0, "+ app wiki", imageApp("wiki", here, ""), "apply - --detach")
		expect(t, m, 0, "nothing to change", imageApp("wiki", there, ""), "plan -")
		expect(t, m, 0, "nothing to change", imageApp("wiki", there, ""), "apply - --detach")
		expect(t, m, exitChanges, "run.image", imageApp("wiki", writeFile(t, there, two), ""), "plan -")
		checkLayerLines(t, m)
	})
}

// checkLayerLines needs a mesh that has the lowest layer of savedImage.
func checkLayerLines(t *testing.T, m *virtual.Mesh) {
	short := func(file string) string { return sumOf(tarOf(map[string]string{file: "x"}))[:19] }
	lines := func(name, file string) string {
		return fmt.Sprintf("layer 1 of 2 of %s: %s, 2 KiB, already there\nlayer 2 of 2 of %[1]s: %[3]s, 2 KiB, sent\n", name, short("bin/shop"), short(file))
	}
	with := func(file string) string { return savedImage(t, native(image.Config{}), file) }
	if r, _ := onMesh(t, m, with("p"), "image", "push", "p:1"); r.code != 0 || !strings.HasPrefix(r.errs, lines("p:1", "p")) {
		t.Errorf("image push: %+v", r)
	}
	path := writeFile(t, filepath.Join(t.TempDir(), "a.tar"), with("a"))
	if r, _ := onMesh(t, m, imageApp("layers", path, ""), "apply", "-", "--detach"); r.code != 0 ||
		r.errs != lines(path, "a") || strings.Contains(r.out, "layer 1") {
		t.Errorf("apply: %+v", r)
	}
	for _, args := range [][]string{{with("p"), "image", "push", "p:1"}, {with("j"), "image", "push", "j:1", "--json"}} {
		if r, _ := onMesh(t, m, args[0], args[1:]...); r.code != 0 || strings.Contains(r.errs+r.out, "layer 1") {
			t.Errorf("without a new layer, or with --json: %+v", r)
		}
	}
}

func TestImageRootOffRefusesImagesThatRunAsRoot(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 21}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		pushed(t, m, savedImage(t, native(image.Config{})), "root", "2")
		pushed(t, m, savedImage(t, native(image.Config{User: "7"})), "user", "0 B")
		root := imageApp("a", "root", "")
		expect(t, m, exitUsage, "neither on nor off", "", "mesh set image_root=no")
		expect(t, m, 0, "+ app a", root, "apply - --detach")
		expect(t, m, exitFailed, "rights of root: a;", "", "mesh set image_root=off")
		expect(t, m, 0, "", "", "delete a --yes")
		expect(t, m, 0, "image_root=off", "", "mesh set image_root=off")
		expect(t, m, 0, "(image_root=off)", "", "mesh")
		expect(t, m, exitFailed, "apply would be refused and change nothing: app a: its image would run as root", root, "plan -")
		expect(t, m, exitFailed, "apply app a: its image would run as root", root, "apply -")
		expect(t, m, 0, "+ app a", imageApp("a", "user", ""), "apply - --detach")
	})
}

func TestImagePushFromATerminal(t *testing.T) {
	user, tty, err := pty.Open()
	if err != nil {
		t.Fatal(err)
	}
	defer user.Close()
	defer tty.Close()
	var errs strings.Builder
	code := (&cli{in: tty, errs: &errs}).run(t.Context(), []string{"image", "push", "shop:1"})
	want(t, "error", fmt.Sprint(code, " ", errs.String()),
		"2 image push: the image comes through standard input: docker save shop:1 | ganglion image push shop:1\n")
}

func TestValidateReadsOnlyLocalImages(t *testing.T) {
	dir := t.TempDir()
	writeFile(t, filepath.Join(dir, "shop.tar"), savedImage(t, native(image.Config{})))
	writeFile(t, filepath.Join(dir, "odd.tar"), savedImage(t, native(image.Config{StopSignal: "SIGSTOP"})))
	for name, refusal := range map[string]string{
		"./shop.tar": "", "registry.invalid/shop:1": "", sumOf(""): "", "./none.tar": "app.a.run.image: ./none.tar", "./odd.tar": "app.a.stop.signal",
	} {
		r := invocation{}.run(t, "validate", writeFile(t, filepath.Join(dir, "a.hcl"), imageApp("a", name, "")))
		if (r.code == 0) != (refusal == "") || r.code == exitFailed || !strings.Contains(r.errs, refusal) {
			t.Errorf("%s: %+v", name, r)
		}
	}
}

// imageAgent is an agent that takes any image and any apply.
func imageAgent(t *testing.T, mesh api.Images, packages ...api.Artifact) *fakeAgent {
	f := newFakeAgent(t)
	f.answer("GET /v1/images", mesh)
	f.answer("GET /v1/sets", api.Sets{Level: state.Level, OwnNetworks: true, Deployed: &api.Deployed{}, Images: &mesh})
	f.answer("GET /v1/artifacts", packages)
	f.answer("PUT /v1/artifacts/{digest}", api.ArtifactSpread{})
	f.answer("POST /v1/artifacts/{digest}/spread", api.ArtifactSpread{})
	f.answer("POST /v1/images/{digest}/check", api.ImageChecked{})
	f.answer("POST /v1/apply", api.ApplyResponse{})
	return f
}

// applied applies a declaration, and returns the request that the agent got.
func (f *fakeAgent) applied(text string, flags ...string) (req api.ApplyRequest) {
	f.t.Helper()
	if r := f.run(append([]string{"apply", "--detach", writeFile(f.t, filepath.Join(f.t.TempDir(), "a.hcl"), text)}, flags...)...); r.code != 0 {
		f.t.Fatalf("%+v", r)
	}
	if _, body := f.request("/v1/apply"); json.Unmarshal(body, &req) != nil {
		f.t.Fatalf("%s", body)
	}
	return req
}

// Two apps may run different images of one name. Without the registry the apply fails, and with its advice each keeps its own.
func TestApplyFailsWithoutTheRegistryUnlessToldToKeepImages(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	t.Setenv("DOCKER_CONFIG", t.TempDir())
	var status atomic.Int64
	registry := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(int(status.Load())) }))
	defer registry.Close()
	name := registry.Listener.Addr().String() + "/shop:1"
	f := imageAgent(t, api.Images{
		Architectures: []string{"amd64"},
		Images:        []api.Image{{Name: name, Digest: sumOf("a"), App: "a"}, {Name: name, Digest: sumOf("b"), App: "b"}},
	})
	content, _ := image.Image{Platforms: []image.Platform{{Arch: "amd64", Layers: []image.Layer{{Digest: sumOf("")}}}}}.Encode()
	f.answer("GET /v1/images/{digest}", api.ImageContent{Image: content})
	apps := imageApp("a", name, "") + imageApp("b", name, "") + imageApp("new", name, "")
	file := writeFile(t, filepath.Join(t.TempDir(), "a.hcl"), apps)
	for _, refusal := range []int64{http.StatusNotImplemented, http.StatusForbidden, http.StatusNotFound} {
		status.Store(refusal)
		for _, line := range []string{"plan", "apply --detach", "apply --require-registry"} {
			if r := f.run(append(strings.Fields(line), file)...); r.code != exitFailed || !strings.Contains(r.errs, "add --pull missing") {
				t.Errorf("%s after status %d: %+v", line, refusal, r)
			}
		}
	}

	got := map[string]string{}
	for _, app := range f.applied(apps, "--pull=missing").Intents.Apps {
		got[app.Name] = app.Run.Digest
	}
	want(t, "images", fmt.Sprint(got), fmt.Sprint(map[string]string{"a": sumOf("a"), "b": sumOf("b"), "new": sumOf("a")}))
}

// A short disk may leave the package of an earlier image without its layers. Its files must still
// bring that version back, also with run.digest.
func TestPinnedImageWithoutItsLayerIsPushedAgain(t *testing.T) {
	file := writeFile(t, filepath.Join(t.TempDir(), "shop.tar"), savedImage(t, native(image.Config{})))
	mesh := api.Images{Architectures: []string{runtime.GOARCH}}
	first := imageAgent(t, mesh)
	run := first.applied(imageApp("a", file, "")).Intents.Apps[0].Run
	_, content := first.request("/v1/artifacts/" + run.Digest)
	layer := run.Layers[runtime.GOARCH][0]

	f := imageAgent(t, mesh, api.Artifact{Digest: run.Digest, Hosts: []string{"h1"}}, api.Artifact{Digest: layer})
	f.answer("GET /v1/images/{digest}", api.ImageContent{Image: content})
	f.applied(imageApp("a", file, fmt.Sprintf("digest = %q", run.Digest)))
	want(t, "pushes of the layer", fmt.Sprint(f.count("/v1/artifacts/"+layer)), "1")
}

// The mesh lists the platforms of an image by architecture. An app must get the same defaults from
// a source with another order, or it would be updated when the image next comes from the mesh.
func TestImageDefaultsIgnoreTheOrderOfPlatforms(t *testing.T) {
	file := writeFile(t, filepath.Join(t.TempDir(), "shop.tar"), savedImage(t, []image.Platform{
		{Arch: "arm64", Config: image.Config{User: "2"}}, {Arch: "amd64", Config: image.Config{User: "1"}},
	}))
	want(t, "user", imageAgent(t, api.Images{Architectures: []string{"amd64", "arm64"}}).applied(imageApp("a", file, "")).Intents.Apps[0].Run.User, "1")
}

func TestTextFromAnImageIsEscaped(t *testing.T) {
	const odd = "x\x1b[2J\u009b2J\u202e"
	dir := t.TempDir()
	layout := filepath.Join(dir, "oci")
	os.Mkdir(layout, 0o755)
	writeFile(t, filepath.Join(layout, "manifest.json"), mustJSON(t, []any{map[string]any{"Config": odd}}))
	index := tarOf(map[string]string{"index.json": mustJSON(t, map[string]any{"manifests": []any{map[string]any{"digest": odd}}}), "blobs/" + odd: "{}"})
	archives := []string{index, savedImage(t, []image.Platform{{Arch: odd}}), savedImage(t, native(image.Config{}), "../"+odd)}
	for _, c := range []image.Config{
		{}, {User: odd}, {StopSignal: odd}, {Volumes: map[string]struct{}{"/" + odd: {}}}, {Volumes: map[string]struct{}{"/\u202e": {}}},
		{Healthcheck: &image.Healthcheck{Test: []string{"CMD", odd}}}, {Healthcheck: &image.Healthcheck{Test: []string{"CMD", "/bin/shop", odd}}},
	} {
		archives = append(archives, savedImage(t, native(c)))
	}
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 22}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		run := func(stdin, line string) {
			r, _ := onMesh(t, m, stdin, strings.Fields(line)...)
			if strings.ContainsFunc(r.out+r.errs, func(r rune) bool { return r != '\n' && !unicode.IsPrint(r) }) {
				t.Errorf("%s: %q", line, r.out+r.errs)
			}
		}
		run(imageApp("a", layout, ""), "validate -")
		for _, archive := range archives {
			app := imageApp("a", writeFile(t, filepath.Join(dir, "shop.tar"), archive), "")
			run(archive, "image push shop")
			run(app, "plan -")
			run(app, "apply - --detach --yes")
			run("", "show a")
		}
	})
}

func TestLayerIsCheckedWhileTheNextOneIsUploaded(t *testing.T) {
	f := imageAgent(t, api.Images{Architectures: []string{runtime.GOARCH}})
	lower, upper := sumOf(tarOf(map[string]string{"bin/shop": "x"})), sumOf(tarOf(map[string]string{"one": "x"}))
	checked := make(chan struct{})
	f.mux.HandleFunc("POST /v1/images/"+lower+"/check", func(w http.ResponseWriter, _ *http.Request) {
		close(checked)
		w.WriteHeader(http.StatusBadRequest) // as an agent of 0.6 answers
	})
	f.mux.HandleFunc("PUT /v1/artifacts/"+upper, func(w http.ResponseWriter, _ *http.Request) {
		select {
		case <-checked:
		case <-time.After(waittest.Timeout):
			t.Error("the lower layer was not checked")
		}
		fmt.Fprint(w, "{}")
	})
	f.applied(imageApp("a", writeFile(t, filepath.Join(t.TempDir(), "shop.tar"), savedImage(t, native(image.Config{}), "one")), ""))
	if _, body := f.request("/v1/images/" + lower + "/check"); string(body) != `{"layer":true}` {
		t.Errorf("the check has the body %s", body)
	}
}
