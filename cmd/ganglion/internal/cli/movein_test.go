package cli

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/internal/load/docker"
	"github.com/ganglion-mesh/ganglion/internal/packages/image"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// standIn is a script that answers as docker does, from the files in its directory. It has the
// stopped project shop: db has a named volume, and in it an anonymous one for the VOLUME of its
// image; web has an external volume, and a directory of data.
type standIn struct {
	*buildRig
	store string
}

const standInScript = `cd %q; echo "$*" >>calls
[ ! -e denied ] || { echo 'permission denied while trying to connect' >&2; exit 1; }
case "$1 $2" in
info*) cat info ;;
'volume ls') ls volumes ;;
'volume inspect') printf '[{"Driver": "local", "Mountpoint": "%%s"}]' "$PWD/volumes/$4" ;;
ps*) echo db web other ;;
'container inspect') cat containers ;;
'image inspect') [ -e "image-$4" ] && printf '[{"Id": "%%s", "Architecture": "%s", "RepoDigests": [%%s]}]' "$4" "$(cat pulled)" ;;
save*) cat "image-$2" ;;
cp*) cd "volumes/$(cat "mount-$(echo "$2" | tr -cd a-z)")"; tar -cf - .; [ ! -e "$OLDPWD/then-${2%%%%:*}" ] || . "$OLDPWD/then-${2%%%%:*}" ;;
*) exit 9 ;;
esac`

var anonymous = strings.Repeat("ab", 32)

func movingShop(t *testing.T, test func(standIn)) {
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 3, Surge: 1, Live: map[string]int{"shop-db": 1, "shop-web": 1}}, func(t *testing.T, m *virtual.Mesh) {
		e := standIn{newBuildRig(t, m), t.TempDir()}
		e.install("docker", fmt.Sprintf(standInScript, e.store, runtime.GOARCH))
		e.write("compose.yaml", `name: shop
services:
  db: {image: "db:15", entrypoint: [sleep], restart: always, volumes: ["data:/db"]}
  web: {build: ., entrypoint: [sleep], restart: always, volumes: ["media:/media", "./uploads:/uploads"]}
volumes: {data: {}, media: {external: true, name: photos}}
`)
		e.write("uploads/1.jpg", "upload")
		for name, text := range map[string]string{
			"info": `{"Name": "another machine"}`, "pulled": "", "mount-dbdb": "shop_data", "mount-dbdbrows": anonymous, "mount-webmedia": "photos",
			"mount-webuploads": "uploads", "volumes/uploads/1.jpg": "upload",
			"volumes/shop_data/conf": "conf", "volumes/shop_data/rows/hidden": "by the mount",
			"volumes/" + anonymous + "/table": "1,000 rows", "volumes/photos/cat": "cat",
			"image-ran":   savedImage(t, native(image.Config{Volumes: map[string]struct{}{"/db/rows": {}}}), "bin/sleep", "version-1"),
			"image-db:15": savedImage(t, native(image.Config{}), "version-2"), // it has no sleep
			"image-built": savedImage(t, native(image.Config{}), "bin/sleep", "web"),
		} {
			e.put(name, text)
		}
		e.put("containers", e.containers(""))
		test(e)
		calls, _ := os.ReadFile(filepath.Join(e.store, "calls"))
		if rest := regexp.MustCompile(`(?m)^(info|ps|save|cp \S+ -$|volume ls|\w+ inspect).*\n`).ReplaceAll(calls, nil); len(rest) > 0 {
			t.Errorf("the engine got more than questions:\n%s", rest)
		}
	})
}

func (e standIn) put(name, text string) {
	path := filepath.Join(e.store, name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o640)); err != nil {
		e.t.Fatal(err)
	}
}

// containers returns the answer of container inspect. The container other is of no project.
func (e standIn) containers(running string) string {
	volume := func(name, at string) any {
		return map[string]any{"Type": "volume", "Name": name, "Destination": at, "RW": true}
	}
	bind := func(dir string) any {
		return map[string]any{"Type": "bind", "Source": dir, "Destination": "/uploads", "RW": true}
	}
	one := func(id, project, name, image string, mounts ...any) any {
		labels := map[string]string{"com.docker.compose.project": project, "com.docker.compose.service": id}
		return map[string]any{
			"Id": id, "Name": "/" + id + "-1", "Image": image, "Mounts": mounts,
			"State": map[string]any{"Running": id == running || id == "watcher"}, "Config": map[string]any{"Image": name, "Labels": labels},
		}
	}
	return mustJSON(e.t, []any{
		one("db", "shop", "db:15", "ran", volume("shop_data", "/db"), volume(anonymous, "/db/rows")),
		one("web", "shop", "shop_web", "built", volume("photos", "/media"), bind(e.dir+"/uploads")),
		one("other", "", "tool", "tool", bind(e.dir+"/uploads/new")),
		one("reader", "", "tool", "tool", volume("photos", "/p"), volume("x", "/p/x")),
		one("watcher", "", "tool", "tool", bind("/")),
	})
}

// atTerminal runs a command for a user who says no.
func (e standIn) atTerminal(code int, line string, texts ...string) {
	e.t.Helper()
	var out bytes.Buffer
	c := &cli{
		in: strings.NewReader("n\n"), out: &out, errs: &out, interactive: true, errIsTerminal: true,
		agent: e.m.Up()[0].Client, env: func(key string) (string, bool) { return e.env[key], key == "PATH" },
	}
	got := c.run(e.t.Context(), append(strings.Fields(line), e.dir))
	for _, text := range texts {
		if got != code || !strings.Contains(out.String(), text) {
			e.t.Fatalf("%s: exit %d, want %d and %q:\n%s", line, got, code, text, &out)
		}
	}
}

func (e standIn) inVolume(app, name string) string {
	return filepath.Join(e.m.Host("h1").CopyDir(app+"/0"), "volumes", name)
}

// holds returns the texts of files in the volumes of an app, with - for one that is missing.
func (e standIn) holds(app string, names ...string) string {
	for i, name := range names {
		text, err := os.ReadFile(e.inVolume(app, name))
		if names[i] = string(text); err != nil {
			names[i] = "-"
		}
	}
	return strings.Join(names, "|")
}

func (e standIn) wantMovedIn() {
	e.t.Helper()
	want(e.t, "db", e.holds("shop-db", "data/conf", "data/rows/table", "data/rows/hidden"), "conf|1,000 rows|-")
	want(e.t, "web", e.holds("shop-web", "media/cat", "uploads/1.jpg"), "cat|upload")
}

func ownerAndMode(t *testing.T, path string) string {
	t.Helper()
	info, err := os.Lstat(path)
	if err != nil {
		t.Fatal(err)
	}
	st := info.Sys().(*syscall.Stat_t)
	return fmt.Sprintf("%d:%d %v", st.Uid, st.Gid, info.Mode())
}

// giveAway gives a file an unusual mode, and another owner if the test may.
func giveAway(t *testing.T, path string, mode os.FileMode) {
	t.Helper()
	if !tiertest.Reduced(t) && os.Geteuid() == 0 {
		if err := os.Chown(path, 33, 34); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Chmod(path, mode); err != nil {
		t.Fatal(err)
	}
}

func TestImportFromDocker(t *testing.T) {
	host, _ := os.Hostname()
	for way, info := range map[string]string{"through containers": `{"Name": "another machine"}`, "from directories": fmt.Sprintf(`{"Name": %q}`, host)} {
		t.Run(way, func(t *testing.T) {
			movingShop(t, func(e standIn) {
				t, rows := e.t, filepath.Join(e.store, "volumes", anonymous)
				e.put("info", info)
				giveAway(t, rows, 0o770|os.ModeSetgid)
				giveAway(t, rows+"/table", 0o604)
				if err := errors.Join(os.Link(rows+"/table", rows+"/twin"), syscall.Mkfifo(rows+"/pipe", 0o600)); err != nil {
					t.Fatal(err)
				}
				for _, user := range []string{"db", "other", "reader"} {
					e.put("containers", e.containers(user))
					e.expect(exitFailed, "apply --copy-data", "docker stop "+user+"-1\n")
				}
				e.expect(exitChanges, "plan --copy-data", "volume data gets the files of docker's volume shop_data and docker's volume abababababab")
				wantApps(t, e.m, "")

				e.put("containers", e.containers(""))
				e.put("volumes/photos/film", strings.Repeat("x", 5<<20))
				e.atTerminal(0, "apply --copy-data", "copying docker's volume photos: 4",
					"copied docker's volume photos into volume media", "devices were left out: 1", "all 2 apps run and are ready")
				e.wantMovedIn()
				want(t, "a hard link", e.holds("shop-db", "data/rows/twin"), "1,000 rows")
				for _, name := range []string{"", "/table"} {
					want(t, "owner and mode", ownerAndMode(t, e.inVolume("shop-db", "data/rows"+name)), ownerAndMode(t, rows+name))
				}

				e.put("containers", e.containers("db"))
				e.put("volumes/photos/cat", "later")
				e.env["GANGLION_BUILDER"] = "none"
				e.expect(0, "apply --copy-data", "volume media exists already, so docker's volume photos is not copied", "nothing to change")
				e.wantMovedIn()
				e.put("denied", "")
				if out := e.expect(0, "apply", "nothing to change"); strings.Contains(out, "permission denied") {
					t.Errorf("an apply without new volumes asks the engine:\n%s", out)
				}
			})
		})
	}
}

// The engine fails after a whole archive, and then a container starts during the copy.
func TestInterruptedDockerImportCompletesWhenRunAgain(t *testing.T) {
	movingShop(t, func(e standIn) {
		e.put("running", e.containers("web"))
		for script, cause := range map[string]string{"echo disk broke >&2; exit 1": "docker cp: disk broke", "cd ../..; cp running containers": "docker stop web-1"} {
			e.put("then-web", script)
			e.expect(exitFailed, "apply --copy-data", cause, "stay stopped until apply --copy-data is repeated")
			e.put("containers", e.containers(""))
			virtual.Sleep(time.Minute)
			want(e.t, "the volumes", e.holds("shop-db", "data/conf")+e.holds("shop-web", "media/cat"), "conf-")
			want(e.t, "the copies", fmt.Sprint(len(e.m.History().Running("shop-db"))+len(e.m.History().Running("shop-web"))), "0")
		}
		e.put("then-web", "")
		e.put("denied", "")
		e.expect(exitFailed, "apply --copy-data", "copy data: docker info: permission denied")
		os.Remove(filepath.Join(e.store, "denied"))
		e.put("volumes/shop_data/conf", "CONF") // the project has run under Docker meanwhile
		e.expect(exitFailed, "apply --copy-data", "the files have changed since an earlier apply copied them", "ganglion delete shop-db")
		e.put("volumes/shop_data/conf", "conf")
		e.expect(0, "apply --copy-data", "volume data exists already", "all 2 apps run and are ready")
		e.wantMovedIn()
	})
}

// A registry has the same image with compressed layers. Only other content is an update.
func TestApplyAfterDockerImportKeepsThePulledImage(t *testing.T) {
	for _, variable := range []string{"HOME", "DOCKER_CONFIG", "XDG_CACHE_HOME"} {
		t.Setenv(variable, t.TempDir())
	}
	server := httptest.NewUnstartedServer(registry.New(registry.Logger(log.New(io.Discard, "", 0))))
	server.Config.SetKeepAlivesEnabled(false) // no connection may outlive the virtual time
	server.Start()
	defer server.Close()
	ran, repository := savedImage(t, native(image.Config{}), "bin/sleep"), server.Listener.Addr().String()+"/db:"
	for tag, archive := range map[string]string{"same": ran, "moved": savedImage(t, native(image.Config{}), "bin/sleep", "later")} {
		im, err := tarball.Image(func() (io.ReadCloser, error) { return io.NopCloser(strings.NewReader(archive)), nil }, nil)
		if ref, _ := name.NewTag(repository + tag); err != nil || remote.Write(ref, im) != nil {
			t.Fatalf("push %s: %v", tag, err)
		}
	}
	for tag, code := range map[string]int{"same": 0, "moved": exitChanges} {
		movingShop(t, func(e standIn) {
			e.write("compose.yaml", "name: shop\nservices:\n  db: {image: '"+repository+tag+
				"', entrypoint: [sleep], restart: always, volumes: ['data:/db']}\n"+dataVolume)
			e.put("containers", strings.Replace(e.containers(""), "db:15", repository+tag, 1))
			e.put("image-ran", ran)
			e.put("pulled", `"db@sha256:0"`)
			e.expect(0, "apply --copy-data", "takes the image")
			e.expect(0, "plan", "")
			e.expect(code, "plan --pull db", "")
		})
	}
}

func TestFirstApplyListsExistingDockerVolumes(t *testing.T) {
	const left = "shop-db: volume data starts empty, and its data stays in docker's volume shop_data"
	movingShop(t, func(e standIn) {
		e.write("compose.yaml", "name: shop\nservices:\n"+dbOf("ann")+dataVolume)
		pushed(e.t, e.m, savedImage(e.t, native(image.Config{}), "bin/sleep"), "site", "")

		e.atTerminal(exitFailed, "apply", left, "[y/N]")
		e.expect(exitFailed, "plan", left)
		e.expect(exitFailed, "apply --yes", left, "say --accept engine-data")
		e.atTerminal(exitFailed, "apply --copy-data -p blog", "no engine of this machine has project blog, so these volumes start empty: blog-db:data", "[y/N]")
		e.put("containers", "[]") // as after down, on another machine
		e.expect(exitUsage, "apply --copy-data", "no container mounts it; run docker compose create first")

		e.put("denied", "")
		e.expect(exitChanges, "plan", "is not known: docker info: permission denied")
		e.expect(exitFailed, "apply --copy-data", "permission denied", "run the command as root")
		wantApps(e.t, e.m, "")
		e.env["GANGLION_ENGINE"] = "podman"
		e.expect(exitUsage, "apply", "GANGLION_ENGINE is podman")
		e.env["GANGLION_ENGINE"] = "none"
		if out := e.expect(exitChanges, "plan", "shop-db"); strings.Contains(out, "docker") {
			e.t.Errorf("without an engine:\n%s", out)
		}

		delete(e.env, "GANGLION_ENGINE")
		os.Remove(filepath.Join(e.store, "denied"))
		e.expect(0, "apply --accept engine-data", left, "runs and is ready")
	})
}

func TestDockerImportTreatsBindMountsAsVolumes(t *testing.T) {
	movingShop(t, func(e standIn) {
		e.write("compose.yaml", "name: shop\nservices:\n"+service("web", `volumes: ["./uploads:/uploads"]`))
		pushed(e.t, e.m, savedImage(e.t, native(image.Config{}), "bin/sleep"), "site", "")
		e.put("denied", "")
		e.expect(exitFailed, "apply --copy-data", "copy data: docker info: permission denied")
		os.Remove(filepath.Join(e.store, "denied"))

		host, _ := os.Hostname()
		e.put("info", fmt.Sprintf(`{"Name": %q, "SecurityOptions": ["name=userns"]}`, host))
		e.expect(exitUsage, "apply --copy-data", "has the owners of userns-remap")
		wantApps(e.t, e.m, "")

		// The engine is rootless, and has dropped the image that ran.
		e.put("info", fmt.Sprintf(`{"Name": %q, "SecurityOptions": ["name=rootless"]}`, host))
		e.put("containers", strings.NewReplacer("shop_web", "site", `"built"`, `"dropped"`).Replace(e.containers("")))
		e.put("mount-webuploads", "inside")
		e.put("volumes/inside/1.jpg", "as the container sees it")
		e.expect(0, "apply --copy-data", "another version", "runs and is ready")
		want(e.t, "the upload", e.holds("shop-web", "uploads/1.jpg"), "as the container sees it")
	})
}

// The checkout on this machine has a directory of the same name as the one that the container mounts.
func TestDockerImportUsesTheDirectoryThatTheContainerMounts(t *testing.T) {
	host, _ := os.Hostname()
	for name, c := range map[string]struct {
		engineHost string
		prepare    func(e standIn)
		says, want string
	}{
		"on another machine": {"server", func(standIn) {}, " on docker's machine into volume uploads", "orders"},
		"that is empty here": {"server", func(e standIn) { os.Remove(e.dir + "/uploads/1.jpg") }, " on docker's machine into volume uploads", "orders"},
		"at another path": {host, func(e standIn) {
			e.put("containers", strings.ReplaceAll(e.containers(""), e.dir, e.store+"/volumes"))
		}, "into volume uploads", "orders"},
		"that has moved here": {host, func(e standIn) {
			e.put("containers", strings.ReplaceAll(e.containers(""), e.dir, e.store+"/gone"))
		}, "into volume uploads", "upload"},
		"without a container": {
			"server", func(e standIn) { e.put("containers", "[]") },
			"warning: shop-web: volume uploads gets the files of this machine's", "upload",
		},
	} {
		t.Run(name, func(t *testing.T) {
			movingShop(t, func(e standIn) {
				e.write("compose.yaml", "name: shop\nservices:\n"+service("web", `volumes: ["./uploads:/uploads"]`))
				pushed(e.t, e.m, savedImage(e.t, native(image.Config{}), "bin/sleep"), "site", "")
				e.put("info", fmt.Sprintf(`{"Name": %q}`, c.engineHost))
				e.put("volumes/uploads/1.jpg", "orders")
				c.prepare(e)
				line := "apply --copy-data"
				if strings.HasPrefix(c.says, "warning: ") {
					e.expect(exitFailed, line, "say --accept engine-data")
					line += " --accept engine-data"
				}
				e.expect(0, line, c.says, "runs and is ready")
				want(e.t, "the upload", e.holds("shop-web", "uploads/1.jpg"), c.want)
			})
		})
	}
}

func TestPlanDoesNotStartAStoppedDocker(t *testing.T) {
	tiertest.Heavy(t, "depends on the dockerd of the machine")
	socket := filepath.Join(t.TempDir(), "sock")
	listener, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()

	movingShop(t, func(e standIn) {
		e.env["DOCKER_HOST"] = "unix://" + socket
		if !docker.AwaitsSocketActivation(func(key string) (string, bool) { return e.env[key], true }) {
			e.t.Skip("needs a Linux on which no dockerd runs")
		}
		e.expect(exitFailed, "plan --copy-data", "docker is stopped, and a question would start it")
		if calls, err := os.ReadFile(filepath.Join(e.store, "calls")); err == nil {
			e.t.Errorf("docker was asked:\n%s", calls)
		}
	})
}

func TestCpKeepsOwners(t *testing.T) {
	tiertest.Heavy(t, "checks more as root")
	projectMesh(t, virtual.Config{Hosts: 1, Seed: 2, Surge: 1}, func(t *testing.T, m *virtual.Mesh) {
		expect(t, m, 0, "ready", "", "apply "+composeDir(t, "shop", dbOf("ann")+dataVolume))
		seed, back := seedDir(t), filepath.Join(t.TempDir(), "back")
		giveAway(t, seed, 0o770|os.ModeSetgid)
		giveAway(t, seed+"/rows", 0o604)
		expect(t, m, 0, "", "", "cp "+seed+"/. shop-db:data") // the volume exists, with other owners
		expect(t, m, 0, "", "", "cp --archive "+seed+"/. shop-db:data")
		places := []string{filepath.Join(m.Host("h1").CopyDir("shop-db/0"), "volumes/data"), back}
		if os.Geteuid() == 0 {
			expect(t, m, 0, "", "", "cp -a shop-db:data "+back)
		} else {
			expect(t, m, exitUsage, "as root", "", "cp -a shop-db:data "+back)
			places = places[:1]
		}
		for _, dir := range places {
			want(t, dir, ownerAndMode(t, dir)+ownerAndMode(t, dir+"/rows"), ownerAndMode(t, seed)+ownerAndMode(t, seed+"/rows"))
		}
		m.Apply(filesApp("/srv/a"))
		m.AwaitReady(time.Minute, "db", 1)
		expect(t, m, exitFailed, "has no image", "", "cp -a "+seed+" db:files")
	})
}
