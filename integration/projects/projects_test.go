//go:build linux

package projects

import (
	"encoding/json"
	"flag"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/images"
)

var long = flag.Bool("projects", false, "run three Compose projects of real software, as make projects does")

// software returns the archives of the images that the projects name.
func software(t *testing.T) map[string]string {
	if !*long {
		t.Skip("takes minutes: make projects runs it")
	}
	return map[string]string{
		"mariadb:10.11": images.Built(t, "testdata/images/mariadb", "mariadb-server-core", "mariadb-client-core"),
		"postgres:15":   images.Built(t, "testdata/images/postgres", "postgresql-15"),
		"wordpress:6":   images.Built(t, "testdata/images/wordpress", "wordpress", "wordpress-theme-twentytwentythree"),
		"php:8.2":       images.Built(t, "testdata/images/php", "php8.2-fpm", "php8.2-pgsql"),
		"nginx:1.22":    images.Built(t, "testdata/images/nginx", "nginx"),
	}
}

// TestThreeComposeProjectsOfRealSoftwareRunSideBySide runs three projects side by side, each with a service db: WordPress with MariaDB,
// nginx and php-fpm on a shared volume with PostgreSQL, and one that is built.
func TestThreeComposeProjectsOfRealSoftwareRunSideBySide(t *testing.T) {
	archives := software(t)
	t.Run("one host with systemd", func(t *testing.T) { runProjects(systemdMesh(t), archives) })
	t.Run("three hosts", func(t *testing.T) { runProjects(processMesh(t, 3), archives) })
}

const (
	blog  = "http://blog.test:8081"
	shop  = "http://shop.test:8082"
	notes = "http://notes.test:8083"

	password = "only-for-the-" // and the name of the project
)

// site is a mesh with the three projects.
type site struct {
	*mesh
	dir string
}

func runProjects(m *mesh, archives map[string]string) {
	t := m.t
	s := site{m, t.TempDir()}
	m.env = images.BuildahEnv(t)
	if err := os.CopyFS(s.dir, os.DirFS("testdata")); err != nil {
		t.Fatal(err)
	}
	write(t, s.dir, "blog/.env", "DB_PASSWORD="+password+"blog\n")
	write(t, s.dir, "shop/password.txt", password+"shop\n")
	write(t, s.dir, "notes/.env", "DB_PASSWORD="+password+"notes\nBASE=docker-archive:"+archives["php:8.2"]+"\n")
	defer s.explain()
	step := func(name string, do func()) {
		begun := time.Now()
		do()
		t.Logf("%s: %v", name, time.Since(begun).Round(time.Second))
	}
	step("push", func() {
		for name, archive := range archives {
			m.push(name, archive)
		}
	})
	step("deploy", s.deploy)
	step("use", s.use)
	step("update", s.update)
	if len(m.hosts) > 1 {
		step("move", s.move)
	}
	step("delete", s.deleteShop)
}

func (s site) explain() {
	if !s.t.Failed() {
		return
	}
	out, _ := s.try(nil, "status")
	for _, app := range []string{"blog-db", "blog-wordpress", "shop-db", "shop-php", "shop-web", "notes-db", "notes-app"} {
		log, _ := s.try(nil, "logs", "--tail", "8", app)
		out += "\n" + app + ":\n" + log
	}
	s.t.Log(out)
}

// apply applies a project, after which a plan must find nothing to change.
func (s site) apply(project, want string) string {
	s.t.Helper()
	dir := filepath.Join(s.dir, project)
	out := s.must(want, "apply", "--timeout", patience.String(), dir)
	s.must("nothing to change", "plan", dir)
	return out
}

func (s site) deploy() {
	for _, project := range []string{"blog", "shop", "notes"} {
		planned, _ := s.try(nil, "plan", filepath.Join(s.dir, project))
		if out := planned + s.apply(project, project+"-db") + s.must(project+"-db", "show", "--set", project); strings.Contains(out, password) {
			s.t.Errorf("a password shows:\n%s", out)
		}
	}
}

func (s site) use() {
	s.shows(blog, "WordPress")
	s.post(blog+"/wp-admin/install.php?step=2", url.Values{
		"weblog_title": {"Our blog"}, "user_name": {"ann"}, "admin_email": {"ann@blog.test"},
		"admin_password": {password}, "admin_password2": {password}, "pw_weak": {"1"},
	}, "Success!")
	s.shows(shop, "orders: []")
	s.post(shop, url.Values{"item": {"tea"}}, `orders: ["tea"]`)
	s.shows(notes, "notes: []")
	s.post(notes, url.Values{"note": {"milk"}}, `notes: ["milk"]`)
	s.checkAll("edition-1")
	s.must("tea", "run", "shop-db", "--", "psql", "-h", "db", "-U", "postgres", "-c", "table orders")
	s.must("milk", "run", "notes-db", "--", "psql", "-h", "db", "-U", "postgres", "-c", "table notes")
}

// checkAll expects each project with its data, in an edition of its files.
func (s site) checkAll(edition string) {
	s.t.Helper()
	s.checkOthers(edition)
	s.shows(shop+"/edition", edition)
	s.shows(shop, `orders: ["tea"]`)
	s.shows(shop+"/files/tea", "invoice for tea") // php has written it, and nginx reads it
}

func (s site) checkOthers(edition string) {
	s.t.Helper()
	s.shows(blog, "Our blog", "Hello world!", edition)
	s.shows(notes, edition+` notes: ["milk"]`)
}

// update changes a file in a mounted directory, a mounted file, and a file of a build.
func (s site) update() {
	for _, change := range []struct{ file, app string }{
		{"blog/mu-plugins/footer.php", "blog-wordpress"}, {"shop/nginx.conf", "shop-web"}, {"notes/app/index.php", "notes-app"},
	} {
		text, err := os.ReadFile(filepath.Join(s.dir, change.file))
		if err != nil {
			s.t.Fatal(err)
		}
		write(s.t, s.dir, change.file, strings.ReplaceAll(string(text), "edition-1", "edition-2"))
		project, _, _ := strings.Cut(change.file, "/")
		out := s.apply(project, "~ app "+change.app)
		if strings.Count(out, "~ app ") != 1 || project == "notes" && strings.Count(out, ", sent\n") != 1 {
			s.t.Errorf("want one changed app, and of a build one layer:\n%s", out)
		}
	}
	s.checkAll("edition-2")
}

func (s site) hostOf(app string) string {
	s.t.Helper()
	var st struct{ Copies []struct{ Host string } }
	if err := json.Unmarshal([]byte(s.must("", "status", app, "--json")), &st); err != nil || len(st.Copies) != 1 {
		s.t.Fatalf("status of %s: %+v, %v", app, st, err)
	}
	return st.Copies[0].Host
}

// move takes each app with data to the next host. nginx follows php, whose volume it shares.
func (s site) move() {
	for _, app := range []string{"blog-db", "blog-wordpress", "shop-db", "shop-php", "notes-db"} {
		to := s.hosts[(slices.Index(s.hosts, s.hostOf(app))+1)%len(s.hosts)]
		if s.must("", "move", app, to); s.hostOf(app) != to {
			s.t.Errorf("%s is not on %s", app, to)
		}
	}
	s.checkAll("edition-2")
	if web, php := s.hostOf("shop-web"), s.hostOf("shop-php"); web != php {
		s.t.Errorf("nginx is on %s, and php on %s", web, php)
	}
}

func (s site) deleteShop() {
	s.must("", "delete", "shop", "--yes")
	if out := s.must("blog", "status"); strings.Contains(out, "shop") {
		s.t.Errorf("the shop is left:\n%s", out)
	}
	if body, err := s.fetch(shop, nil); err == nil {
		s.t.Errorf("the shop answers: %s", body)
	}
	s.must("", "restart", "blog-db") // the data is on the disk, not only in open files
	s.must("", "restart", "notes-db")
	s.checkOthers("edition-2")
}
