//go:build linux

package install

import (
	"fmt"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

const (
	// listMarked prints the files of a host that have a marked value. /root has the checkout.
	listMarked = `grep -rlsaE -D skip '` + markPattern + `' /etc /run /tmp /dev/shm /var/tmp /var/log /var/lib/ganglion* /var/lib/private /var/lib/notice; true`
	// listPacked prints the packages and layers, whose compression hides their values.
	listPacked = `find /var/lib/ganglion/artifacts -maxdepth 2 -type f -regextype egrep -regex '.*[0-9a-f]{64}'`

	// search prints the marked values in the files that its input names, and in all processes and units. So a
	// stranger who cannot list a directory still knows each path.
	search = `{ cat; ls /proc/[0-9]*/environ /proc/[0-9]*/cmdline; } 2>/dev/null | xargs -d '\n' grep -saoHE '` + markPattern + `'
		systemctl show 'ganglion*' 2>/dev/null | grep -E '` + markPattern + `'; true`
	listReadable = `while read -r f; do test ! -r "$f" || echo "$f"; done`

	// notice is in a file that all may read. A search that misses it has not worked.
	notice = "marked-notice"
)

// feed runs a script on a host with an input, behind a command such as runuser.
func (h *host) feed(input, script string, as ...string) string {
	h.t.Helper()
	var problems strings.Builder
	cmd := h.Command(h.t.Context(), append(as, "sh", "-c", script)...)
	cmd.Stdin, cmd.Stderr = strings.NewReader(input+"\n"), &problems
	out, err := cmd.Output()
	if err != nil {
		h.t.Fatalf("%v on %s: %v\n%s", as, h.Name, err, &problems)
	}
	return string(out)
}

func (h *host) searchAsRoot() string { return h.feed(h.must("sh", "-c", listMarked), search) }

// searchAs has a stranger try each file of a host in which root finds a marked value.
func (e *exposure) searchAs(h *host, who string, as ...string) {
	e.Helper()
	h.write("/var/lib/notice", notice, 0o644)
	found := h.feed(h.must("sh", "-c", listMarked), search, as...)
	e.findsAll("the search of "+who, found, notice)
	e.findsOnly("the search of "+who, found, notice)

	packed := h.must("sh", "-c", listPacked)
	if packed == "" {
		e.Errorf("control: root finds no package on %s", h.addr)
	}
	if readable := h.feed(packed, listReadable, as...); readable != "" {
		e.Errorf("%s can read packages:\n%s", who, readable)
	}
}

func (e *exposure) searchAsUser() {
	e.findsAll("root's search", e.hosts[0].searchAsRoot()+e.hosts[1].searchAsRoot(), "marked-package-env", "marked-package-key",
		"marked-image-file", "marked-app-file", "marked-compose-file", "marked-new-variable", "marked-new-env-value",
		"marked-new-env-password", "marked-secret", "marked-volume")
	for _, h := range e.hosts[:2] {
		h.must("useradd", "eve")
		e.searchAs(h, "a user of "+h.addr, "runuser", "-u", "eve", "--")
	}
}

func (e *exposure) searchAsCopies() {
	for _, app := range []string{"program", "container"} {
		e.searchAs(e.admin, "the app "+app, "ganglion", "exec", "--stdin", app, "--")
	}
}

func (e *exposure) searchOwnPackage() {
	found := e.ganglion("exec", "site", "--", "grep", "-rE", markPattern, ".")
	e.findsAll("the package", found, "marked-package-env", "marked-package-key")
	e.findsOnly("the package", found, "marked-package-env", "marked-package-key")
}

func (e *exposure) readJournal() {
	const masked = "the password is [secret "
	for _, app := range []string{"site", "shop-web"} {
		e.findsAll("logs "+app, e.ganglion("logs", app), masked)
	}

	e.admin.must("useradd", "--groups", "systemd-journal", "shipper")
	journal := func(args ...string) string {
		return e.admin.must(append([]string{"runuser", "-u", "shipper", "--", "journalctl", "--all", "--output=export"}, args...)...)
	}
	e.admin.must("journalctl", "--sync")
	e.findsAll("the journal", journal(), "_SYSTEMD_UNIT=ganglion.service")
	if e.driver == "systemd" { // the other driver sends no output there
		for _, app := range []string{"site", "shop-web"} {
			e.admin.await(func() error {
				return errorIf(!strings.Contains(journal("GANGLION_APP="+app), "the password is "), "the journal has no output of "+app)
			})
		}
	}
	// logs does not mask the last line either, because its value is no secret of the app.
	e.findsOnly("the journal", journal(), "marked-last-line")
}

func (e *exposure) searchWorker() {
	for _, app := range []string{"vault", "store"} {
		if st, err := e.admin.status(app); err != nil || st.Ready < len(e.hosts) {
			e.Errorf("control: %s is not ready on the other hosts: %+v, %v", app, st.Copies, err)
		}
	}
	found := e.worker.searchAsRoot()
	e.findsAll("the worker", found, "marked-edge-secret")
	e.findsOnly("the worker", found, "marked-edge-secret")

	for _, command := range []string{"show", "logs site", "events --since 1h", "exec site -- env"} {
		e.findsOnly("ganglion "+command, e.worker.must("sh", "-c", "ganglion "+command+" 2>&1; true"))
	}
}

// copyOf returns the only copy of an app, once it is ready.
func (e *exposure) copyOf(app string) (only topology.CopyStatus) {
	e.Helper()
	e.admin.await(func() error {
		st, err := e.admin.status(app)
		if err != nil || len(st.Copies) != 1 || !st.Copies[0].Ready {
			return fmt.Errorf("%s has the copies %+v: %w", app, st.Copies, err)
		}
		only = st.Copies[0]
		return nil
	})
	return only
}
