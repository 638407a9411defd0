package upgrade

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/packages/syspackage"
	"github.com/ganglion-mesh/ganglion/internal/packages/syspackage/syspackagetest"
)

// machine is a host in a directory. It runs no command: it plays systemd and the package manager.
// The content of its program says how the agent behaves.
type machine struct {
	Host
	t      *testing.T
	format string

	next     string // the program in the new package
	listed   string // the program that the package manager knows of
	running  string
	starts   int
	since    time.Time // of the last start
	unlocked time.Time // when the lock of the package manager is free
	refuses  string    // a program whose package cannot be configured
	rot      string    // is appended to the package on disk
	passive  bool      // the scripts of packages restart nothing
	migrated bool      // the earlier agent cannot read the data any more
	cutIn    int       // the power fails at this command from now, repetitions apart; 0: never
	last     string    // command
}

const config = "/etc/ganglion/agent.hcl"

func onMachine(t *testing.T, format, next string, f func(m *machine)) {
	synctest.Test(t, func(t *testing.T) {
		m := &machine{t: t, format: format, next: next, listed: "earlier"}
		m.Host = Host{Dir: t.TempDir(), Root: t.TempDir(), Run: m.command}
		for path, text := range map[string]string{programPath: "earlier", config: "mine", "/info/ganglion.postinst": "script", wantsDir + "/other": ""} {
			m.write(m.hostPath(path), text)
		}
		m.restart()
		f(m)
	})
}

func (m *machine) write(path, text string) {
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o755)); err != nil {
		m.t.Fatal(err)
	}
}

func read(path string) string {
	b, _ := os.ReadFile(path)
	return string(b)
}

func (m *machine) restart() {
	m.running, m.since = read(m.hostPath(programPath)), time.Now()
	m.starts++
	m.migrated = m.migrated || m.running == "migrates"
}

// ends reports whether the running agent has exited by now.
func (m *machine) ends() bool {
	life := map[string]time.Duration{"crashes": time.Second, "crashes late": 8 * time.Second}[m.running]
	if m.running == "earlier" && m.migrated {
		life = time.Second
	}
	return life > 0 && time.Since(m.since) >= life
}

func (m *machine) command(_ context.Context, argv ...string) (string, error) {
	line := strings.Join(argv, " ")
	if line != m.last {
		if m.cutIn--; m.cutIn == 0 {
			runtime.Goexit()
		}
	}
	switch m.last = line; {
	case strings.HasPrefix(line, "systemctl show"):
		if m.ends() {
			m.restart()
		}
		return fmt.Sprintf("ExecMainPID=%d\nInvocationID=start-%[1]d\n", m.starts), nil
	case strings.HasPrefix(line, "systemctl restart"):
		m.restart()
	case argv[0] == "journalctl":
		return m.journal(argv), nil
	case strings.Contains(line, "--list"):
		return "/.\n/usr\n" + programPath + "\n/usr/share/doc/excluded\n" + config + "\n", nil
	case strings.Contains(line, "--status"):
		return "Package: ganglion\nStatus: install ok installed\nVersion: 1\n", nil
	case strings.Contains(line, "--control-path"):
		return "/info/ganglion.postinst\n", nil
	case argv[0] == "dpkg-deb":
		from := argv[len(argv)-2]
		if got := read(from+"/DEBIAN/control") + read(from+"/DEBIAN/postinst") + read(from+config); got != "Package: ganglion\nVersion: 1\nscript" {
			m.t.Errorf("the earlier deb is built from %q", got)
		}
		m.write(argv[len(argv)-1], read(from+programPath))
	case argv[0] == "dpkg" || argv[0] == "rpm":
		return m.installFile(argv[len(argv)-1])
	}
	return "", nil
}

// journal plays a journald that has found the unit only of the first agent, whose process id is 1.
// An agent that is going to crash has not logged the cause before it has ended.
func (m *machine) journal(argv []string) string {
	selects := func(pid int) bool { return slices.Contains(argv, fmt.Sprint("_PID=", pid)) }
	switch {
	case slices.Contains(argv, "--unit="+agentUnit), selects(1):
		return "the earlier agent stops\n"
	case selects(m.starts) && m.running != "hangs":
		return "the agent starts\n"
	case selects(m.starts), selects(m.starts - 1):
		return "panic: out of luck\n"
	}
	return ""
}

func (m *machine) installFile(file string) (string, error) {
	if time.Now().Before(m.unlocked) {
		return "dpkg: error: dpkg frontend lock was locked by another process with pid 7\n", errors.New("exit status 2")
	}
	if m.listed = m.next; file != m.packageFile(m.format) {
		m.listed = read(file)
	}
	m.write(m.hostPath(programPath), m.listed)
	if m.listed == m.refuses {
		return "dpkg: dependency problems\n", errors.New("exit status 1")
	}
	if !m.passive {
		m.restart()
	}
	return "", nil
}

func (m *machine) ask(context.Context, string) (bool, error) {
	switch {
	case m.running == "hangs", m.running == "crashes", m.running == "earlier" && m.migrated:
		return false, errors.New("no answer")
	case m.running == "alone", m.running == "migrates":
		return true, errors.New("no leader")
	}
	return true, nil
}

func (m *machine) begin(content []byte) error {
	file := filepath.Join(m.t.TempDir(), "package")
	m.write(file, string(content)+m.rot)
	f, err := os.Open(file)
	if err != nil {
		m.t.Fatal(err)
	}
	defer f.Close()
	return m.BeginUpgrade(m.t.Context(), Request{
		ID: 7, Format: m.format, Package: f, Digest: fmt.Sprintf("sha256:%x", sha256.Sum256(content)), Self: m.hostPath(programPath),
	})
}

// guard runs the guard as systemd would, and reports whether it ended by itself.
func (m *machine) guard() (ended bool) {
	if _, err := os.Lstat(m.hostPath(wantsDir + "/" + guardUnit)); err != nil {
		return true
	}
	if got := read(m.upgradePath(guardFile)); got != "earlier" {
		m.t.Errorf("the guard is the program %q", got)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		if err := (&upgradeSupervisor{Host: m.Host, checkHealth: m.ask, log: io.Discard}).continueUpgrade(m.t.Context()); err != nil {
			m.t.Error(err)
		}
		ended = true
	}()
	<-done
	return ended
}

func (m *machine) mustBegin() {
	if err := m.begin(syspackagetest.File(m.format, syspackage.Name, "2", runtime.GOARCH)); err != nil {
		m.t.Fatal(err)
	}
}

// outcome checks that the upgrade is over and has left only its record.
func (m *machine) outcome() Record {
	r, err := m.LastUpgrade()
	if err != nil || r.ID != 7 || !r.Phase.Over() {
		m.t.Errorf("the record is %+v, %v", r, err)
	}
	units, _ := filepath.Glob(m.hostPath(unitDir + "/ganglion*"))
	if own, _ := os.ReadDir(m.Dir); len(own) != 1 || len(units) > 0 || read(m.hostPath(config)) != "mine" {
		m.t.Errorf("left are %v and %v, and the configuration is %q", own, units, read(m.hostPath(config)))
	}
	if installed := read(m.hostPath(programPath)); installed != m.running {
		m.t.Errorf("%q is installed, and %q runs", installed, m.running)
	}
	return r
}

func TestAgentUpgradeInstallsOrRollsBackAndReportsWhy(t *testing.T) {
	const back = "; the earlier agent runs again"
	const unlisted = "; the package manager still lists 2-1: install a package to correct that"
	for _, c := range []struct {
		name, format, next string
		host               func(*machine)
		runs, listed       string
		reason             string
	}{
		{"a deb", "deb", "good", nil, "good", "good", ""},
		{"an rpm", "rpm", "good", nil, "good", "good", ""},
		{"scripts that restart nothing", "deb", "good", func(m *machine) { m.passive = true }, "good", "good", ""},
		{"a held lock", "deb", "good", func(m *machine) { m.unlocked = time.Now().Add(4 * time.Minute) }, "good", "good", ""},
		{
			"a lock that stays", "deb", "good", func(m *machine) { m.unlocked = time.Now().Add(time.Hour) }, "earlier", "earlier",
			"another program has held the lock of the package manager for 5m0s; nothing was changed",
		},
		{
			"a failed installation", "deb", "good", func(m *machine) { m.refuses = "good" }, "earlier", "earlier",
			"the package could not be installed: dpkg: exit status 1: dpkg: dependency problems" + back,
		},
		{"a crash", "deb", "crashes", nil, "earlier", "earlier", "the new agent keeps ending (its last line: panic: out of luck)" + back},
		{"a late crash", "deb", "crashes late", nil, "earlier", "earlier", "the new agent keeps ending (its last line: panic: out of luck)" + back},
		{"a hang", "deb", "hangs", nil, "earlier", "earlier", "the new agent did not answer within 1m30s (its last line: panic: out of luck)" + back},
		{"no mesh", "deb", "alone", nil, "earlier", "earlier", "the new agent did not reach the mesh within 1m30s: no leader" + back},
		{"a crash of an rpm", "rpm", "crashes", nil, "earlier", "crashes", back + unlisted},
		{"dpkg refuses the way back", "deb", "crashes", func(m *machine) { m.refuses = "earlier" }, "earlier", "earlier", "install a package to correct that"},
		{"migrated data", "deb", "migrates", nil, "migrates", "migrates", "keeps ending (its last line: panic: out of luck), so the new one is installed again"},
	} {
		t.Run(c.name, func(t *testing.T) {
			onMachine(t, c.format, c.next, func(m *machine) {
				if c.host != nil {
					c.host(m)
				}
				m.mustBegin()
				m.guard()
				r := m.outcome()
				if m.running != c.runs || m.listed != c.listed || (r.Phase == Done) != (c.reason == "") || !strings.HasSuffix(r.Reason, c.reason) {
					m.t.Errorf("%q runs, %q is listed: %+v", m.running, m.listed, r)
				}
			})
		})
	}
}

// The power fails at each command in turn. After the boot, a working agent runs, and the record says which.
func TestUpgradeAfterALossOfPower(t *testing.T) {
	for _, c := range [][2]string{{"deb", "good"}, {"deb", "crashes"}, {"rpm", "crashes"}} {
		for at, ended := 1, false; !ended && !t.Failed(); at++ {
			onMachine(t, c[0], c[1], func(m *machine) {
				m.mustBegin()
				m.cutIn = at
				if ended = m.guard(); !ended {
					m.restart()
					m.guard()
				}
				if r := m.outcome(); m.running != map[Phase]string{Done: "good", Failed: "earlier"}[r.Phase] {
					m.t.Errorf("%v, cut at command %d: %q runs: %+v", c, at, m.running, r)
				}
			})
		}
	}
}

func TestIncompatibleUpgradePackageIsRefused(t *testing.T) {
	for want, content := range map[string][]byte{
		"it is the package nginx, not ganglion": syspackagetest.File("deb", "nginx", "2", runtime.GOARCH),
		"it is the deb for s390x":               syspackagetest.File("deb", "ganglion", "2", "s390x"),
		"is damaged":                            syspackagetest.File("deb", "ganglion", "2", runtime.GOARCH),
		"this host needs the deb":               syspackagetest.File("rpm", "ganglion", "2", runtime.GOARCH),
	} {
		onMachine(t, "deb", "good", func(m *machine) {
			if want == "is damaged" {
				m.rot = "x"
			}
			err := m.begin(content)
			if own, _ := os.ReadDir(m.Dir); err == nil || !strings.Contains(err.Error(), want) || len(own) > 0 {
				m.t.Errorf("got %v and the files %v, want %q", err, own, want)
			}
		})
	}
}
