//go:build linux

package install

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/nspawn"
)

const shopToken = `a 'token' $HOME`

// installShop gives a host the user and the program of the shop.
const installShop = "useradd --system shop; install -D /root/shop.py /opt/shop/shop; mkdir /etc/shop\n"

// startShopUnits runs the shop as its operator has done so far.
const startShopUnits = `
touch /etc/shop/worker.conf
printf '%s\r\n' '# the settings' "API_TOKEN=\"a 'token' \\\$HOME\"" >/etc/shop/env
cd /etc/systemd/system
unit() {
	name=$1; shift
	printf '%s\n' '[Service]' User=shop EnvironmentFile=/etc/shop/env "$@" '[Install]' WantedBy=multi-user.target >$name.service
}
unit shop-web 'ExecStart=/opt/shop/shop web' Restart=always
unit shop-worker 'ExecStartPre=/usr/bin/test -w ${STATE_DIRECTORY}' 'ExecStart=/opt/shop/shop \' '  worker' StateDirectory=shop Restart=on-failure
unit shop-report Type=oneshot 'ExecStart=/opt/shop/shop report /var/lib/shop/shop.db'
printf '%s\n' '[Timer]' 'OnCalendar=*-*-* 03:30' '[Install]' WantedBy=timers.target >shop-report.timer
for name in monit redis-server; do update-rc.d -f $name remove; update-rc.d $name defaults; done
systemctl daemon-reload
systemctl enable --now monit redis-server shop-web shop-worker shop-report.timer
`

// migration is a mesh whose first host runs the shop as units. The second lacks a file of the worker, and the third its user.
type migration struct {
	*fleet
	office *office // a terminal on the first host
	typed  int     // commands so far
}

// TestMigrationFromSystemdGuide types docs/from-systemd.md. The worker's output says which rows it has committed.
func TestMigrationFromSystemdGuide(t *testing.T) {
	t.Parallel()
	m := openMigration(t)
	m.awaitRows()

	m.typeSection("Convert the units")
	text, _ := pageSection(t, "from-systemd", "Convert the units")
	m.admin.must("sh", "-c", `echo "$0" >>/root/shop.hcl`, regexp.MustCompile("(?s)```hcl\n(.*?)```").FindStringSubmatch(text)[1])
	m.checkGuardsOfTheData()
	shown := m.typeSection("Cut over")
	if edits := 1; m.typed+edits > 10 {
		t.Errorf("the page needs %d commands", m.typed+edits)
	}

	m.awaitRows()
	m.office.shows(shown, "volume data gets the files of /var/lib/shop")
	m.office.shows(m.admin.must("python3", "-c", "import urllib.request as r; print(r.urlopen('http://127.0.0.1:8000').read().decode())"), shopToken)
	if report := m.ganglion("logs", "shop-report"); !regexp.MustCompile(`orders: [1-9]`).MatchString(report) {
		t.Errorf("the report sees no rows: %s", report)
	}
	m.admin.must("systemctl", "stop", "redis-server")
	m.admin.await(func() error { return runScript(m.admin, "systemctl is-active redis-server") })

	m.checkMovesToOtherHosts()
	m.typeSection("Go back")
	m.awaitRows()
}

func openMigration(t *testing.T) *migration {
	f := bootFleet(t, "u", nspawn.Options{Packages: []string{"monit", "redis-server"}})
	for i, h := range f.hosts {
		h.CopyIn(t, "testdata/shop.py", "/root/shop.py", 0o644)
		h.CopyIn(t, build(t, oldVersion, "deb"), "/root/ganglion.deb", 0o644)
		h.must("rm", "-f", "/etc/systemd/system/redis.service") // an alias that the image has enabled
		h.must("bash", "-ec", []string{installShop + startShopUnits, installShop, ""}[i])
		h.must("sh", "-ec", "dpkg --install /root/ganglion.deb; systemctl start ganglion") // the image starts no service
	}
	f.form()

	answers := map[string]string{"Value of shop-api-token": strings.Repeat(shopToken+"\r", 2), "Go on anyway?": "n\r"}
	return &migration{fleet: f, office: &office{shop: f.shop, laptop: f.admin, answers: answers}}
}

func (m *migration) typeSection(heading string) (shown string) {
	_, commands := pageSection(m.T, "from-systemd", heading)
	for _, line := range commands {
		if strings.HasPrefix(line, "ganglion plan") {
			line += "; test $? = 2" // something would change
		}
		shown += m.office.works(line)
		m.typed++
	}
	return shown
}

// checkGuardsOfTheData tries the ways in which an operator would start on no data, or on data that is being written.
func (m *migration) checkGuardsOfTheData() {
	m.office.fails("ganglion apply /etc/systemd/system/shop-web.service", "ganglion convert")
	m.office.fails("ganglion apply --copy-data shop.hcl", "shop-worker.service still runs")
	if shown, err := m.office.terminal("ganglion apply shop.hcl"); err == nil || !strings.Contains(shown, "run apply --copy-data on that host") {
		m.Errorf("an apply without the data: %v", err)
	}

	other := m.hosts[1]
	other.CopyIn(m.T, m.admin.Path("/root/shop.hcl"), "/root/shop.hcl", 0o644)
	for _, files := range []string{"true", "mkdir -p /var/lib/shop; echo stale >/var/lib/shop/shop.db"} {
		out, err := other.try("sh", "-c", files+"; ganglion apply --copy-data /root/shop.hcl 2>&1")
		if err == nil || !strings.Contains(out, "run the command on "+m.admin.Name) {
			m.Errorf("an apply on another host after %q: %v: %s", files, err, out)
		}
	}
	other.must("rm", "-r", "/var/lib/shop")
	if status := m.ganglion("status"); strings.Contains(status, "shop-") {
		m.Errorf("a refused apply has declared apps:\n%s", status)
	}
}

func (m *migration) checkMovesToOtherHosts() {
	m.admin.must("sed", "-i", "/^  place {/,/^  }/d", "/root/shop.hcl")
	m.office.works("ganglion apply --set shop shop.hcl")
	m.office.fails("ganglion move shop-worker "+m.hosts[2].Name, `without the user "shop"`)
	m.office.fails("ganglion move shop-worker "+m.hosts[1].Name, "it runs on "+m.admin.Name)
	m.awaitRows()

	m.hosts[1].must("touch", "/etc/shop/worker.conf")
	m.office.works("ganglion drain --move-data --yes " + m.admin.Name)
	m.awaitRows()
}

// awaitRows waits for a new row. It then checks that no number was given twice, as it would be after a lost row.
func (m *migration) awaitRows() {
	m.Helper()
	rows := func() (numbers []int) {
		for _, h := range m.hosts {
			journal, _ := h.try("journalctl", "--output=cat", "--grep=^committed") // it fails if nothing matches
			for _, match := range regexp.MustCompile(`(?m)^committed (\d+)$`).FindAllStringSubmatch(journal, -1) {
				n, _ := strconv.Atoi(match[1])
				numbers = append(numbers, n)
			}
		}
		return slices.Sorted(slices.Values(numbers))
	}

	before := len(rows())
	m.admin.await(func() error {
		if len(rows()) < before+3 {
			return fmt.Errorf("the worker has stopped at %d rows", before)
		}
		return nil
	})
	if all := rows(); len(slices.Compact(slices.Clone(all))) != len(all) {
		m.Fatalf("rows were lost; the worker has committed %v", all)
	}
}
