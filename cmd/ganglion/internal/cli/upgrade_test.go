package cli

import (
	"context"
	"errors"
	"path/filepath"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/internal/packages/syspackage/syspackagetest"
)

// The hosts of this test install nothing: integration/install has real ones.
func TestUpgradeChecksItsFiles(t *testing.T) {
	orders := make(chan state.MaintenanceOrder, 1)
	cfg := virtual.Config{Hosts: 1, Seed: 1, Maintain: func(_ string, o state.MaintenanceOrder) error {
		orders <- o
		return nil
	}}
	dir := t.TempDir()
	file := func(format, name, version string) string {
		return writeFile(t, filepath.Join(dir, name+version+"."+format), string(syspackagetest.File(format, name, version, "amd64")))
	}
	deb, rpm := file("deb", "ganglion", "2.0.0~rc1"), file("rpm", "ganglion", "2.0.0~rc1")
	public, sign := signer(t)
	virtual.Run(t, cfg, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		for args, want := range map[string]string{
			"":                        "name the deb or rpm",
			"--host h1":               "name the deb or rpm",
			dir:                       "it is not a file",
			file("deb", "nginx", "1"): "it is the package nginx, not ganglion",
			deb + " " + deb:           "is the deb for amd64 too",
			deb + " " + file("rpm", "ganglion", "3.0.0"): "name the files of one release",
		} {
			expect(t, m, 2, want, "", "upgrade --yes "+args)
		}
		expect(t, m, 0, "v2.0.0-rc1", "", "upgrade --dry-run "+deb+" "+rpm)
		expect(t, m, 0, "", "", "artifact trust release "+public)
		expect(t, m, 0, "", "", "artifact policy required")
		expect(t, m, 1, "the deb for amd64 is not signed", "", "upgrade --yes --detach "+deb)
		if len(orders) > 0 {
			t.Fatalf("a host got the order %+v", <-orders)
		}
		writeFile(t, deb+".minisig", sign(string(syspackagetest.File("deb", "ganglion", "2.0.0~rc1", "amd64"))))
		expect(t, m, 0, "is under way", "", "upgrade --yes --detach "+deb)
		m.Await(time.Minute, "the order", func(context.Context) error {
			if len(orders) == 0 {
				return errors.New("none")
			}
			return nil
		})
		if o := <-orders; o.Version != "v2.0.0-rc1" || len(o.Packages) != 1 {
			t.Errorf("the order is %+v", o)
		}
	})
}
