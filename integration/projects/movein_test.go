//go:build linux

package projects

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/images"
	"github.com/ganglion-mesh/ganglion/integration/nspawn"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

var moveIn = flag.String("movein", "", "move projects in from dockerd and podman, with this docker-compose, as make movein does")

// engineHost boots systemd, and has dockerd, podman and the packaged unit of ganglion.
type engineHost struct {
	*nspawn.Host
	web *mesh // fetches pages
}

func bootEngineHosts(t *testing.T, n int) (hosts []engineHost) {
	if *moveIn == "" {
		t.Skip("takes minutes: make movein runs it")
	}
	backups := t.TempDir()
	for _, at := range rig.New(t, n).Hosts {
		h := engineHost{nspawn.Boot(t, nspawn.Options{
			Engine: true, Packages: []string{"docker.io", "podman", "uidmap", "restic"}, Netns: filepath.Base(at.Netns()),
			Disk: "/srv", Shared: map[string]string{"/mnt/backups": backups},
		}), &mesh{t: t, addr: at.Addr, netns: at.Netns()}}
		h.CopyIn(t, rig.Binary(t), "/usr/bin/ganglion", 0o755)
		h.CopyIn(t, *moveIn, "/usr/libexec/docker/cli-plugins/docker-compose", 0o755)
		h.CopyIn(t, "../../packaging/systemd/ganglion.service", "/etc/systemd/system/ganglion.service", 0o644)
		h.sh(`mkdir -p /etc/ganglion /etc/docker /var/lib/ganglion; groupadd --system ganglion
			printf 'advertise = "%s"\ndata_dir = "/srv/ganglion"\n' `+at.Addr+` >/etc/ganglion/agent.hcl
			echo '{"data-root": "/srv/docker"}' >/etc/docker/daemon.json
			systemctl enable --now ganglion.service`, "")
		t.Cleanup(func() {
			if t.Failed() && !h.Off() {
				out, _ := h.try("ganglion status; journalctl --no-pager -n 20 -u ganglion.service")
				t.Logf("%s:\n%s", h.Name, out)
			}
		})
		hosts = append(hosts, h)
	}
	join := regexp.MustCompile(`ganglion join \S+ --token \S+`).FindString(hosts[0].sh("ganglion init", ""))
	rig.AllowPlainLink(func(args ...string) string { return hosts[0].sh("ganglion "+strings.Join(args, " "), "") })
	for _, h := range hosts[1:] {
		h.sh(join, "")
	}
	return hosts
}

// try runs a script as root. Its engines are those of the host.
func (h engineHost) try(script string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	out, err := h.Command(ctx, "env", "DOCKER_HOST=unix:///run/docker.sock", "sh", "-ec", script).CombinedOutput()
	return string(out), err
}

func (h engineHost) sh(script string, want ...string) string {
	h.web.t.Helper()
	out, err := h.try(script)
	if err != nil || slices.ContainsFunc(want, func(text string) bool { return !strings.Contains(out, text) }) {
		h.web.t.Fatalf("%s\n%v, want %q in:\n%s", script, err, want, out)
	}
	return out
}

// pageScript returns the shell block of a section of the page on moving in.
func pageScript(t *testing.T, heading string) string {
	page, err := os.ReadFile("../../docs/moving-in.md")
	_, section, _ := strings.Cut(string(page), "\n## "+heading+"\n")
	_, block, _ := strings.Cut(section, "```sh\n")
	script, _, found := strings.Cut(block, "```")
	if !found {
		t.Fatalf("docs/moving-in.md has no script under %q: %v", heading, err)
	}
	return script
}

// listing prints the names, types, owners, modes and contents below the working directory.
const listing = `{ find . -printf '%p %y %U:%G %m %l\n'; find . -type f -exec md5sum {} +; } | LC_ALL=C sort`

// wordpress is a blog on the first of three hosts.
type wordpress struct {
	*testing.T
	hosts []engineHost
	words []string // each is a post with an upload
}

// TestWordPressMigratesFromDockerAndBack runs the scripts of docs/moving-in.md, with a life in the mesh between them.
func TestWordPressMigratesFromDockerAndBack(t *testing.T) {
	w := &wordpress{T: t, hosts: bootEngineHosts(t, 3)}
	for _, step := range []struct {
		name string
		do   func()
	}{{"docker", w.underDocker}, {"move in", w.moveIn}, {"protect", w.protect}, {"deploy", w.deploy}, {"lose the host", w.loseHost}, {"go back", w.goBack}} {
		begun := time.Now()
		step.do()
		t.Logf("%s: %v", step.name, time.Since(begun).Round(time.Second))
	}
}

// checkOut copies files of testdata into the project's directory on a host.
func (w *wordpress) checkOut(h engineHost, dir string, files ...string) {
	for _, name := range files {
		_, rest, _ := strings.Cut(name, "/")
		h.CopyIn(w, "testdata/"+name, dir+"/"+rest, 0o644)
	}
	write(w.T, h.Path(dir), ".env", "DB_PASSWORD="+password+"blog\n")
}

var blogFiles = []string{"blog/compose.yaml", "blog/small.cnf", "blog/mu-plugins/footer.php", "movein/mu-plugins/publish.php"}

const blogKeys = "movein/compose.override.yaml"

// publish expects all earlier posts and uploads at a host, and adds one.
func (w *wordpress) publish(h engineHost, word string) {
	w.Helper()
	h.web.shows(blog, "Our blog")
	h.web.post(blog+"/?publish="+word, nil, "published "+word)
	w.words = append(w.words, word)
	for _, word := range w.words {
		h.web.shows(blog+"/?s="+word, "post of "+word)
		h.web.shows(blog+"/wp-content/uploads/"+word+".txt", "file of "+word)
	}
}

func (w *wordpress) underDocker() {
	a := w.hosts[0]
	a.CopyIn(w, images.Built(w, "testdata/images/mariadb", "mariadb-server-core", "mariadb-client-core"), "/srv/mariadb.tar", 0o644)
	a.CopyIn(w, images.Built(w, "testdata/images/wordpress", "wordpress", "wordpress-theme-twentytwentythree"), "/srv/wordpress.tar", 0o644)
	w.checkOut(a, "/srv/blog", blogFiles...)
	a.sh(`systemctl start docker; cd /srv; docker load -i mariadb.tar; docker load -i wordpress.tar; rm *.tar
		docker tag localhost/mariadb mariadb:10.11; docker tag localhost/wordpress wordpress:6
		cd blog; docker compose up --detach`)
	a.web.shows(blog, "WordPress")
	a.web.post(blog+"/wp-admin/install.php?step=2", url.Values{
		"weblog_title": {"Our blog"}, "user_name": {"ann"}, "admin_email": {"ann@blog.test"},
		"admin_password": {password}, "admin_password2": {password}, "pw_weak": {"1"},
	}, "Success!")
	w.publish(a, "docker")
}

func (w *wordpress) moveIn() {
	a := w.hosts[0]
	a.sh("cd /srv/blog; docker tag wordpress:6 mariadb:10.11") // the tag has moved to something that is no database
	a.sh("cd /srv/blog; ! ganglion apply --copy-data compose.yaml", "docker stop blog-db-1 blog-wordpress-1")
	a.sh("! ganglion status blog-db")
	const engine = "docker ps --all --format '{{.ID}} {{.State}}'; docker images --all --format '{{.ID}} {{.Repository}}' | sort; " +
		"docker volume ls; cd /srv/docker/volumes/blog_data; " + listing + "; cd ../blog_html; " + listing
	plan, apply, _ := strings.Cut(pageScript(w.T, "Move in"), "ganglion apply")
	a.sh("cd /srv/blog; "+plan, "volume data gets the files of docker's volume blog_data")
	before := a.sh(engine)
	a.sh("cd /srv/blog; ganglion apply"+apply, "all 2 apps run and are ready")
	if after := a.sh(engine); after != before {
		w.Errorf("the engine has changed:\n%s", differing(before, after))
	}
	a.sh("ganglion cp --archive blog/wordpress:html /srv/html")
	if was, is := a.sh("cd /srv/docker/volumes/blog_html/_data; "+listing), a.sh("cd /srv/html; "+listing); was != is {
		w.Errorf("the files have changed:\n%s", differing(was, is))
	}
	w.publish(a, "ganglion")
	a.sh("cd /srv/blog; ganglion plan compose.yaml; docker tag localhost/mariadb mariadb:10.11", "nothing to change")
}

// differing returns the lines that only one of two texts has.
func differing(a, b string) string {
	left, right := strings.Split(a, "\n"), strings.Split(b, "\n")
	both := slices.DeleteFunc(slices.Concat(left, right), func(line string) bool { return slices.Contains(left, line) && slices.Contains(right, line) })
	return strings.Join(both[:min(len(both), 20)], "\n")
}

// protect adds HTTPS, mirrors and backups by keys that Docker ignores.
func (w *wordpress) protect() {
	a := w.hosts[0]
	w.checkOut(a, "/srv/blog", blogKeys)
	a.sh("cd /srv/blog; echo "+password+"backups | ganglion secret set restic-password; ganglion apply compose.yaml", "https://blog.main.internal")
	w.overHTTPS(a)
	a.sh("ganglion backup now blog; cd /srv; RESTIC_PASSWORD="+password+"backups restic --repo /mnt/backups --no-lock find docker.txt wp_posts.ibd",
		"uploads/docker.txt", "wp_posts.ibd")
}

func (w *wordpress) overHTTPS(h engineHost) {
	w.Helper()
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(h.sh("ganglion ca")))
	client := http.Client{Timeout: patience, Transport: &http.Transport{
		DisableKeepAlives: true, TLSClientConfig: &tls.Config{RootCAs: roots},
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return rig.DialIn(ctx, h.web.netns, network, h.web.addr+":443")
		},
	}}
	waittest.For(w, "HTTPS", func() error {
		resp, err := client.Get("https://blog.main.internal/?s=docker")
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		if body, err := io.ReadAll(resp.Body); !strings.Contains(string(body), "post of docker") {
			return fmt.Errorf("%s, %v: %.500s", resp.Status, err, body)
		}
		return nil
	})
}

// deploy is a pipeline: another user on another host, with no engine and a new directory each time.
func (w *wordpress) deploy() {
	a, b := w.hosts[0], w.hosts[1]
	token := strings.TrimSpace(a.sh("ganglion token create --role operator --can write --confined --set blog --name ci 2>/dev/null"))
	as := "runuser -u ci -- env HOME=/home/ci GANGLION_ENGINE=none GANGLION_ADDR=https://" + a.web.addr + ":7947 ganglion "
	b.sh("useradd --create-home ci; "+as+"login "+a.web.addr+" --token "+token, "(confined)")
	database := w.status(a, "blog-db").Copies[0]
	for _, edition := range []string{"edition-2", "edition-3"} {
		dir := "/home/ci/" + edition + "/blog"
		w.checkOut(b, dir, append(slices.Clone(blogFiles), blogKeys)...)
		b.sh("cd "+dir+"; sed -i s/edition-1/"+edition+"/ mu-plugins/footer.php; "+as+"apply --prune compose.yaml", "~ app blog-wordpress")
		a.web.shows(blog, edition)
		w.publish(a, edition)
	}
	if now := w.status(a, "blog-db").Copies[0]; now.Pid != database.Pid {
		w.Errorf("the database has restarted: %+v, was %+v", now, database)
	}
}

func (w *wordpress) status(h engineHost, app string) (st topology.AppStatus) {
	w.Helper()
	if err := json.Unmarshal([]byte(h.sh("ganglion status "+app+" --json 2>/dev/null")), &st); err != nil || len(st.Copies) != 1 || len(st.Data) != 1 {
		w.Fatalf("status of %s: %+v, %v", app, st, err)
	}
	return st
}

// loseHost kills the host of the database once the mirrors have the last post.
func (w *wordpress) loseHost() {
	written, apps := time.Now(), []string{"blog-db", "blog-wordpress"}
	homes := map[string]string{}
	for _, app := range apps {
		waittest.For(w, "a mirror of "+app, func() error {
			data := w.status(w.hosts[0], app).Data[0]
			if homes[app] = data.Host; data.Mirror == nil || !data.Mirror.Taken.After(written) {
				return fmt.Errorf("%+v", data.Mirror)
			}
			return nil
		})
	}
	i := slices.IndexFunc(w.hosts, func(h engineHost) bool { return h.Name == homes["blog-db"] })
	lost, other := w.hosts[i], w.hosts[(i+1)%len(w.hosts)]
	if err := lost.Crash(w.Context()); err != nil {
		w.Fatal(err)
	}
	waittest.For(w, "the loss of "+lost.Name, func() error {
		if out, err := other.try("ganglion hosts"); err != nil || strings.Count(out, "alive") != 2 {
			return fmt.Errorf("%v: %s", err, out)
		}
		return nil
	})
	for _, app := range apps {
		if homes[app] == lost.Name {
			other.sh("ganglion move " + app + " " + other.Name + " --from-mirror --yes")
		}
	}
	w.publish(other, "survivor")
	w.overHTTPS(other)
	lost.PowerOn(w)
	w.publish(lost, "returned")
}

func (w *wordpress) goBack() {
	a := w.hosts[0]
	a.sh("systemctl start docker; cd /srv/blog\n" + pageScript(w.T, "Go back"))
	w.publish(a, "back")
	a.sh("docker exec blog-wordpress-1 cat wp-content/uploads/back.txt", "file of back")
}

// TestVolumesAreImportedFromEachContainerEngine reads volumes in each way: from their directories, through a container,
// and in a user namespace. The image's VOLUME lies in a named volume.
func TestVolumesAreImportedFromEachContainerEngine(t *testing.T) {
	h := bootEngineHosts(t, 1)[0]
	h.CopyIn(t, images.Built(t, "testdata/images/mariadb", "mariadb-server-core", "mariadb-client-core"), "/srv/image.tar", 0o644)
	h.sh(`systemctl start docker; useradd --create-home --home-dir /srv/ann --groups docker,ganglion ann
		printf '[containers]\npids_limit = 0\n[engine]\ncgroup_manager = "cgroupfs"\n' >/etc/containers/containers.conf
		printf '[storage]\ndriver = "vfs"\ngraphroot = "/srv/podman"\nrunroot = "/run/podman"\n' >/etc/containers/storage.conf`)
	const fill = `cd /var/lib; mkdir -p site/up; echo a >site/a; ln site/a site/up/b; ln -s a site/c; echo rows >mysql/rows; ln mysql/rows mysql/twin
		echo x >/extra/x; chown -R 33:34 . /extra; chown -R 999:998 mysql; chmod 2770 site/up; chmod 700 mysql; chmod 640 site/a`
	const list = "cd /var/lib; " + listing + " | grep -v ganglion-; cd /extra; " + listing // without the mount point of STATE_DIR
	for _, c := range []struct {
		project, engine, user string
		removed               bool
	}{
		{"root", "docker", "root", false}, {"group", "docker", "ann", false}, {"down", "docker", "root", true},
		{"podman", "podman", "root", false}, {"rootless", "podman", "ann", false},
	} {
		t.Run(c.project, func(t *testing.T) {
			h := engineHost{h.Host, &mesh{t: t}}
			as := "cd /srv; systemd-run --quiet --scope runuser -u " + c.user + " -- env GANGLION_ENGINE=" + c.engine + " "
			volumes := "--volume " + c.project + "_lib:/var/lib --volume " + c.project + "-outside:/extra"
			if c.removed { // anonymous volumes are lost with their container
				volumes += " --volume " + c.project + "_rows:/var/lib/mysql"
			}
			write(t, h.Path("/srv"), "fill.sh", fill+"\n"+list)
			write(t, h.Path("/srv"), "compose.yaml",
				fmt.Sprintf("name: %s\nservices:\n  db: {image: localhost/mariadb, command: [sleep, '9999'], init: true, volumes: [lib:/var/lib, outside:/extra%s]}\n"+
					"volumes: {lib: {}, rows: {}, outside: {external: true, name: %[1]s-outside}}\n", c.project, map[bool]string{true: ", rows:/var/lib/mysql"}[c.removed]))
			h.sh(as + c.engine + " load -i image.tar")
			was := h.sh(fmt.Sprintf(`%s%s run --rm=%v --network none --label com.docker.compose.project=%s --label com.docker.compose.service=db %s localhost/mariadb sh -ec "$(cat fill.sh)" 2>errors || { cat errors; false; }`,
				as, c.engine, c.removed, c.project, volumes), "./mysql/rows f 999:998 644")
			h.sh(as+"ganglion apply --copy-data compose.yaml", "takes the image localhost/mariadb from "+c.engine, "runs and is ready")
			write(t, h.Path("/srv"), "list.sh", list)
			if is := h.sh("ganglion exec " + c.project + `-db -- sh -ec "$(cat /srv/list.sh)"`); is != was {
				t.Errorf("the files differ:\n%s", differing(was, is))
			}
		})
	}
}
