//go:build linux

package imagelife

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/images"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// siteHCL declares nginx, which starts as root and serves as www-data, and a plain program.
const siteHCL = `app "site" {
  run {
    image   = "./nginx.tar"
    network = "host"
  }
  port "http" { static = 8088 }
  secret "pw" { on_change = "none" }
  file "/etc/nginx/nginx.conf" {
    source    = "./nginx.conf"
    on_change = "signal"
  }
  file "/etc/nginx/port.conf" { content = "listen ${port.http};\n" }
  file "/srv/html" {
    source    = "./html"
    on_change = "none"
  }
  file "/srv/html/pw" { content = "${secret.pw.value}" }
  volume "data" {
    path   = "/data"
    source = "./data"
  }
  stop { delay = "1ms" }
  update { healthy_for = "100ms" }
}

app "plain" {
  run {
    command = ["sleep", "3600"]
    env     = { CONF = "${files.dir}" }
  }
  secret "pw" { on_change = "none" }
  file "conf/copy" { content = "copy ${copy.n}\n" }
  file "pw" { content = "${secret.pw.value}" }
  file "notes" { writable = true }
  file "/mnt" {
    source    = "./html"
    on_change = "none"
  }
  volume "state" { source = "./data" }
  update { healthy_for = "100ms" }
}
`

// sharedHCL declares a shared volume with a source, whose borrowers start first.
const sharedHCL = `app "lender" {
  after = ["early", "part"]
  run {
    command = ["sleep", "3600"]
    user    = "65534"
  }
  volume "data" {
    path   = "/mnt"
    shared = true
    source = "./shared"
  }
  update { healthy_for = "100ms" }
}

app "early" {
  run {
    image   = "./nginx.tar"
    network = "host"
    command = ["sleep", "3600"]
    expose  = false
    user    = "65534"
  }
  volume "data" {
    path = "/usr/share/nginx/html"
    from = "lender"
  }
  stop { grace = "1ms" }
  update { healthy_for = "100ms" }
}

app "part" {
  run {
    command = ["sleep", "3600"]
    user    = "65534"
  }
  volume "data" {
    path   = "/mnt"
    from   = "lender"
    subdir = "dir"
  }
  update { healthy_for = "100ms" }
}
`

// share checks that borrowers see the source of a shared volume, and not the files of their image.
func (s site) share(t *testing.T) {
	l := s.web.life
	file := l.Leader.write(t, "site/shared.hcl", []byte(sharedHCL))
	for _, text := range []string{"first", "second"} {
		s.write(t, "shared/dir/a", text)
		must(t, os.Chmod(l.Leader.Path(filepath.Join(l.Leader.Dir, "site/shared/dir")), 0o755))
		l.ganglion(t, "apply", file)
		contains(t, l.ganglion(t, "exec", "early", "--", "sh", "-c", "cd /usr/share/nginx/html; echo / *; cat dir/a"), "/ dir\n"+text)
		contains(t, l.ganglion(t, "exec", "part", "--", "cat", "/mnt/a"), text)
		contains(t, l.ganglion(t, "exec", "lender", "--", "cat", "/mnt/dir/a"), text)
	}
	for _, name := range []string{"early", "part", "lender"} {
		l.ganglion(t, "delete", "--yes", name)
	}
}

const siteConf = `user www-data;
pid /var/run/nginx.pid;
events {}
http {
	client_body_temp_path /tmp;
	server {
		include port.conf;
		root /srv/html;
		location /data/ { root /; dav_methods PUT; }
		location = /word { return 200 one; }
	}
}
`

// site is the project of Files.
type site struct {
	web, plain *app
}

// Files takes the files of an image and of a plain program through their life.
func Files(t *testing.T, m Mesh) {
	l := &life{Mesh: m}
	s := site{&app{life: l, name: "site"}, &app{life: l, name: "plain"}}
	t.Cleanup(func() { l.explain(t, "site"); l.explain(t, "plain") })
	archive, err := os.ReadFile(images.Archive(t, "nginx"))
	must(t, err)
	m.Leader.write(t, "site/html/private.html", []byte("mode 0600"))
	s.write(t, "nginx.tar", string(archive), "nginx.conf", siteConf, "html/index.html", "first page\n", "html/empty", "",
		"data/changed", "1", "data/removed", "1", "data/edited", "1")
	file := m.Leader.write(t, "site/site.hcl", []byte(siteHCL))
	setSecret := func(value string) {
		_, err := l.try(strings.NewReader(value), "secret", "set", "pw")
		must(t, err)
	}
	l.ganglion(t, "drain", m.Leader.Name, "--yes")
	setSecret("first\x00\xffvalue")

	contains(t, l.ganglion(t, "apply", "--verbose", file), "file /etc/nginx/port.conf\n      +listen ${port.http};\n", "added    index.html")
	s.serves(t, "/", "first page\n", "/private.html", "mode 0600", "/empty", "", "/word", "one", "/pw", "first\x00\xffvalue", "/data/changed", "1")
	s.plainSays(t, `cat $CONF/conf/copy /mnt/index.html $CONF/pw; echo mine | tee $CONF/notes $STATE_DIR/edited`, "copy 0\nfirst page\nfirst\x00\xffvalue")
	s.ask(t, http.MethodPut, "/data/edited", "mine")
	contains(t, l.ganglion(t, "exec", "site", "--", "sh", "-c", "touch /srv/html/new || true"), "Read-only")
	if out, err := l.try(strings.NewReader(l.ganglion(t, "show")), "plan", "-"); err != nil || !strings.Contains(out, "nothing to change") {
		t.Errorf("the output of show is another declaration: %v\n%s", err, out)
	}

	// Without a restart.
	pids := [2]int{s.web.copy.Pid, s.plain.copy.Pid}
	s.write(t, "nginx.conf", strings.Replace(siteConf, "200 one", "200 two", 1), "html/index.html", "second page\n")
	plan, _ := l.try(nil, "plan", file) // its exit code says that there are changes
	for _, out := range []string{plan, l.ganglion(t, "apply", file)} {
		contains(t, out, "-        location = /word { return 200 one; }\n", "changed  index.html\n", "+second page\n")
	}
	setSecret("second-value")
	s.serves(t, "/", "second page\n", "/word", "two", "/pw", "second-value")
	s.plainSays(t, `cat /mnt/index.html $CONF/notes $CONF/pw`, "second page\nmine\nsecond-value")
	if now := [2]int{s.web.copy.Pid, s.plain.copy.Pid}; now != pids {
		t.Errorf("the processes %v were replaced by %v", pids, now)
	}
	if out, _ := m.Worker.run(nil, "grep", "-rlsD", "skip", "second-value", filepath.Join(m.Worker.DataDir, "files")); out != "" {
		t.Errorf("the secret is on the disk:\n%s", out)
	}

	// The volumes get the difference.
	s.write(t, "data/changed", "2", "data/edited", "2", "data/dir/added", "2")
	must(t, os.Remove(m.Leader.Path(filepath.Join(m.Leader.Dir, "site/data/removed"))))
	l.ganglion(t, "apply", file)
	s.serves(t, "/data/changed", "2", "/data/edited", "mine", "/data/dir/added", "2", "/data/removed", "404")
	s.plainSays(t, `cd $STATE_DIR; ls; cat changed edited $CONF/notes; touch dir/added dir/new`, "changed\ndir\nedited\n2mine\nmine\n")
	s.web.await(t, func(out string) error {
		if !strings.Contains(out, `"files":["edited"]`) {
			return fmt.Errorf("no event names the kept file:\n%s", out)
		}
		return nil
	}, "events", "-o", "json", "app.site.*.files_kept")

	s.share(t)

	// A boot without a leader.
	leader := strconv.Itoa(m.Leader.AgentPid())
	m.Crash()
	_, err = m.Leader.run(nil, "sh", "-c", "kill -STOP "+leader)
	must(t, err)
	m.Boot()
	s.answers(t, "/", "second page\n", "/pw", "second-value", "/data/edited", "mine")
	_, err = m.Leader.run(nil, "sh", "-c", "kill -CONT "+leader)
	must(t, err)

	// The next host knows which files came from the source.
	s.serves(t, "/word", "two")
	l.ganglion(t, "undrain", m.Leader.Name)
	l.ganglion(t, "move", "--yes", "site", m.Leader.Name)
	l.ganglion(t, "move", "--yes", "plain", m.Leader.Name)
	s.plainSays(t, `echo again >>$CONF/notes; cat $CONF/notes`, "mine\nagain\n")
	l.ganglion(t, "move", "--yes", "plain", m.Worker.Name)
	s.plainSays(t, `cat $CONF/notes`, "mine\nagain\n")
	contains(t, l.ganglion(t, "rollback", "site"), "added    removed")
	s.serves(t, "/data/changed", "1", "/data/edited", "mine", "/data/dir/added", "404", "/data/removed", "1", "/pw", "second-value")

	l.ganglion(t, "delete", "--yes", "site")
	l.ganglion(t, "delete", "--yes", "plain")
	for _, h := range []Host{m.Leader, m.Worker} {
		waittest.Within(t, patience, "no file is left", func() error {
			if left, _ := filepath.Glob(h.Path(h.DataDir) + "/files/*"); left != nil {
				return fmt.Errorf("%s has %v", h.Name, left)
			}
			return nil
		})
	}
}

// write writes files of the project, given as pairs of name and content.
func (s site) write(t *testing.T, pairs ...string) {
	t.Helper()
	for h := s.web.Leader; len(pairs) > 0; pairs = pairs[2:] {
		must(t, os.Chmod(h.Path(h.write(t, "site/"+pairs[0], []byte(pairs[1]))), 0o644))
	}
}

// serves waits until nginx is ready, and gives the answers.
func (s site) serves(t *testing.T, pairs ...string) {
	t.Helper()
	s.web.locate(t, 0)
	s.answers(t, pairs...)
}

// answers waits for the answers of nginx, given as pairs of path and body.
func (s site) answers(t *testing.T, pairs ...string) {
	t.Helper()
	for ; len(pairs) > 0; pairs = pairs[2:] {
		waittest.Within(t, patience, "nginx answers", func() error {
			if got := s.ask(t, http.MethodGet, pairs[0], ""); got != pairs[1] {
				return fmt.Errorf("%s is %q; want %q", pairs[0], got, pairs[1])
			}
			return nil
		})
	}
}

// ask returns the body of an answer, the code of a failure, or the error.
func (s site) ask(t *testing.T, method, path, body string) string {
	t.Helper()
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		return rig.DialIn(ctx, "/run/netns/"+s.web.host().Netns, network, addr)
	}
	req, err := http.NewRequestWithContext(t.Context(), method, "http://127.0.0.1:8088"+path, strings.NewReader(body))
	must(t, err)
	resp, err := (&http.Client{Timeout: patience, Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}).Do(req)
	if err != nil {
		return err.Error()
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return strconv.Itoa(resp.StatusCode)
	}
	data, _ := io.ReadAll(resp.Body) // the caller compares it
	return string(data)
}

// plainSays waits until a script succeeds beside the plain program, and its output begins with want.
func (s site) plainSays(t *testing.T, script, want string) {
	t.Helper()
	s.plain.locate(t, 0)
	s.plain.await(t, func(out string) error {
		if !strings.HasPrefix(out, want) {
			return fmt.Errorf("%s prints %q; want %q", script, out, want)
		}
		return nil
	}, "exec", "plain", "--", "sh", "-ec", script)
}
