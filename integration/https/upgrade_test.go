//go:build linux

package https

import (
	"crypto/x509"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/images"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/data/restic/restictest"
	"github.com/ganglion-mesh/ganglion/internal/ingress/certificates/pebbletest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

func TestBuildReleases(t *testing.T) { rig.Released(t, rig.LastRelease) }

func TestBuildImages(t *testing.T) { images.Archive(t, "static") }

const shopName = "shop.example.com"

// shopProject has a named volume, a volume with a source, a file, a password and a route.
var shopProject = map[string]string{
	".env":       "DB_PASSWORD=open-sesame\n",
	"site.conf":  "a setting\n",
	"html/index": "a page\n",
	"compose.yaml": `services:
  db:
    image: site
    restart: always
    environment: {DB_PASSWORD: "${DB_PASSWORD}"}
    volumes: ["data:/data"]
    ports: ["8081:9090"]
    deploy: {placement: {constraints: [node.hostname == h2]}, update_config: {monitor: 100ms}}
  web:
    image: site
    depends_on: [db]
    volumes: ["./html:/html", "./site.conf:/etc/site.conf:ro"]
    deploy: {placement: {constraints: [node.hostname == h1]}, update_config: {monitor: 100ms}}
    x-ganglion-route: ` + shopName + `
volumes: {data: {}}
`,
}

// ledgerApp takes a name, hosts, and the blocks of the volume. Only the test writes to the volume,
// so a copy that starts empty stays empty.
const ledgerApp = `app %q {
  run { command = ["/bin/sleep", "100000"] }
  place { hosts = [%s] }
  update { healthy_for = "100ms" }
  volume "data" {
    mirror {
      every     = "1s"
      max_pause = "30s"
    }
    %s
  }
}
`

const ledgerBackup = `backup {
      to       = "disk"
      schedule = "@yearly"
    }`

const ledgerTarget = `backup_target "disk" {
  repository = %q
  password   = "restic-password"
  check      = "@yearly"
}
`

// The last release writes mirrors, a backup, a Compose project and a certificate, and this release
// takes them over host by host. h3 is lost before the upgrade, so that no round of this release
// can replace the mirror of its app.
func TestUpgradeKeepsWhatTheLastReleaseWrote(t *testing.T) {
	t.Parallel()
	repository := restictest.Quick(t)
	u := startRelease(t, rig.Released(t, rig.LastRelease))
	h1, h2, h3 := u.mesh[0], u.mesh[1], u.mesh[2]
	project := u.deployProject()
	u.deployLedgers(repository)
	u.addRow("mirrored", "m1")
	u.addRow("saved", "s1")
	oldBackup := u.backUp()
	u.addRow("saved", "s2")
	u.addRow("mirrored", "m2")
	u.awaitMirror("mirrored")
	cert, hits, copies := u.awaitCertificate(h1, shopName, nil), u.askDB(), u.projectCopies()
	h3.Crash()

	for _, h := range []*rig.Host{h2, h1} {
		u.upgrade(h)
		u.checkCertificate(cert)
	}

	h1.Must("apply", project)
	if now := u.projectCopies(); !maps.Equal(now, copies) {
		t.Errorf("the project runs as %v, and ran as %v", now, copies)
	}
	if now := u.askDB(); now <= hits {
		t.Errorf("the project's volume has %d hits, and had %d", now, hits)
	}

	u.addRow("saved", "s3")
	newBackup := u.backUp()
	h1.Must("backup", "restore", "saved", "--id", oldBackup, "--yes")
	u.checkRows("saved", "s1\n")
	h1.Must("backup", "restore", "saved", "--id", newBackup, "--yes")
	u.checkRows("saved", "s1\ns2\ns3\n")

	h1.Must("move", "mirrored", h2.Name, "--from-mirror", "--yes")
	u.checkRows("mirrored", "m1\nm2\n")

	// The certificate of a new name shows that the upgraded leader has looked at all names.
	const later = "later.example.com"
	u.pebble.Record(later + ". A " + h1.Addr)
	h1.Must("apply", "--detach", h1.File("later.hcl", webApp(t, "later", "hello", route(later, "auto"))))
	u.awaitCertificate(h1, later, nil)
	u.checkCertificate(cert)
	if n := u.pebble.Orders(); n != 2 {
		t.Errorf("%d orders for two names", n)
	}
}

// upgrading is a mesh of three hosts that begins with an earlier release.
type upgrading struct {
	*certified
	leader *rig.Host // the only voter
}

func startRelease(t *testing.T, binary string) upgrading {
	r := rig.New(t, 4)
	all := r.Hosts
	c := &certified{Rig: r, t: t, mesh: all[:3], outside: all[3], roots: x509.NewCertPool()}
	c.pebble = pebbletest.Start(t, pebbletest.Config{IP: c.outside.Addr, In: func(f func() error) error { return rig.In(c.outside.Netns(), f) }})
	c.roots.AppendCertsFromPEM([]byte(c.pebble.IssuingRoot()))
	for i, h := range c.mesh {
		if h.Binary = binary; i > 0 {
			h.Flags = []string{"--voter", "never"}
		}
	}
	r.Hosts = c.mesh
	defer func() { r.Hosts = all }()
	r.Start()
	return upgrading{c, all[0]}
}

// upgrade returns once the agent and the ingress of a host are of this release.
func (u upgrading) upgrade(h *rig.Host) {
	u.t.Helper()
	pids := func() []int { return ingressPids(h) }
	earlier := awaitIngress(u.t, pids, 0)
	h.StopAgent()
	h.Binary = rig.Binary(u.t)
	h.StartAgent()
	u.AwaitHosts(2)
	awaitIngress(u.t, pids, earlier)
}

// pipe runs a command with a file as its input.
func (u upgrading) pipe(path string, args ...string) {
	u.t.Helper()
	h := u.leader
	line := []string{"GANGLION_ADDR=unix:" + h.Socket(), "sh", "-c", `"$@" <"$0"`, path, h.Binary}
	if out, err := h.Run("env", slices.Concat(line, args)...); err != nil {
		u.t.Fatalf("ganglion %v: %v\n%s", args, err, out)
	}
}

// readyCopy waits until the only copy of an app is ready.
func (u upgrading) readyCopy(app string) topology.CopyStatus {
	u.t.Helper()
	var st topology.AppStatus
	waittest.For(u.t, app+" is ready", func() error {
		st = topology.AppStatus{}
		if err := u.leader.Get("/v1/status?app="+app, &st); err != nil || st.Ready != 1 || len(st.Copies) != 1 || st.Copies[0].Pid == 0 {
			return fmt.Errorf("%+v, %v", st, err)
		}
		return nil
	})
	return st.Copies[0]
}

// deployProject applies shopProject, and returns its directory.
func (u upgrading) deployProject() string {
	u.t.Helper()
	h := u.leader
	dir := filepath.Join(h.Dir, "shop")
	if err := os.MkdirAll(filepath.Join(dir, "html"), 0o755); err != nil {
		u.t.Fatal(err)
	}
	for name, text := range shopProject {
		h.File("shop/"+name, text)
	}
	u.pipe(images.Archive(u.t, "static"), "image", "push", "site")
	u.pebble.Record(shopName + ". A " + h.Addr)
	h.Must("apply", h.File("ingress.hcl", fmt.Sprintf("ingress {\nhosts = [\"h1\", \"h2\"]\nauthority = %q\nauthority_root = %q\n}\n",
		u.pebble.URL, u.pebble.Root)))
	h.Must("apply", dir)
	return dir
}

// projectCopies returns the version and the process of each service.
func (u upgrading) projectCopies() map[string]string {
	u.t.Helper()
	copies := map[string]string{}
	for _, app := range []string{"shop-db", "shop-web"} {
		c := u.readyCopy(app)
		copies[app] = fmt.Sprintf("version %s, pid %d", c.Version, c.Pid)
	}
	return copies
}

// askDB asks the project's db at its published port, and returns the count of answers in its volume.
func (u upgrading) askDB() int {
	u.t.Helper()
	var answer images.Answer
	waittest.For(u.t, "an answer of shop-db", func() error {
		conn, err := u.outside.Dial(u.t.Context(), "tcp", u.mesh[1].Addr+":8081")
		if err == nil {
			answer, err = images.Ask("static", conn)
		}
		return err
	})
	return answer.Hits
}

func (u upgrading) checkCertificate(want *x509.Certificate) {
	u.t.Helper()
	for _, h := range u.mesh[:2] {
		if got := u.awaitCertificate(h, shopName, nil); !got.Equal(want) {
			u.t.Errorf("%s serves the certificate %x, want %x", h.Name, got.SerialNumber, want.SerialNumber)
		}
	}
}

// deployLedgers declares the app saved, whose home and holder are h1 and h2, and the app mirrored,
// whose home is h3.
func (u upgrading) deployLedgers(repository string) {
	u.t.Helper()
	h := u.leader
	u.pipe(h.File("password", restictest.Password), "secret", "set", "restic-password")
	saved := fmt.Sprintf(ledgerTarget, repository) + fmt.Sprintf(ledgerApp, "saved", `"h1", "h2"`, ledgerBackup)
	h.Must("apply", h.File("ledgers.hcl", saved+fmt.Sprintf(ledgerApp, "mirrored", `"h3"`, "")))
	h.Must("apply", h.File("ledgers.hcl", fmt.Sprintf(ledgerApp, "mirrored", `"h2", "h3"`, "")))
}

func (u upgrading) addRow(app, row string) {
	u.t.Helper()
	u.leader.Must("exec", u.readyCopy(app).ID, "--", "sh", "-c", "echo "+row+" >>$STATE_DIR/rows")
}

func (u upgrading) checkRows(app, want string) {
	u.t.Helper()
	if got := u.leader.Must("exec", u.readyCopy(app).ID, "--", "sh", "-c", "cat $STATE_DIR/rows"); got != want {
		u.t.Errorf("%s has the rows %q, want %q", app, got, want)
	}
}

// awaitMirror waits until the mirror of an app has all writes so far.
func (u upgrading) awaitMirror(app string) {
	u.t.Helper()
	written := time.Now()
	waittest.For(u.t, "a mirror of "+app, func() error {
		var st topology.AppStatus
		if err := u.leader.Get("/v1/status?app="+app, &st); err != nil || len(st.Data) != 1 {
			return fmt.Errorf("%+v, %v", st, err)
		}
		if m := st.Data[0].Mirror; m == nil || !m.Taken.After(written) {
			return fmt.Errorf("it is %+v", m)
		}
		return nil
	})
}

// backUp backs up the app saved, and returns the id of the newest backup in the repository.
func (u upgrading) backUp() string {
	u.t.Helper()
	u.leader.Must("backup", "now", "saved")
	var list api.Backups
	out := u.leader.Must("backup", "list", "saved", "-o", "json")
	if err := json.Unmarshal([]byte(out), &list); err != nil || len(list.Backups) == 0 {
		u.t.Fatalf("backup list: %v\n%s", err, out)
	}
	return list.Backups[len(list.Backups)-1].ID
}
