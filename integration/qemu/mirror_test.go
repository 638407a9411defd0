//go:build linux

package qemu

import (
	"os"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/nspawn"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// TestMirrorsWatchTheDisksOfDebian12 compares watched rounds with a full read on Debian 12's kernel. It does so on a partition
// and on a striped volume of LVM, from the sandbox of the packaged unit.
func TestMirrorsWatchTheDisksOfDebian12(t *testing.T) {
	if !*emulate {
		t.Skip("takes minutes of emulation: make qemu runs it")
	}
	tests := tiertest.Built(t, "transfer.test", func(path string) error {
		return tiertest.Run("../..", "env", "CGO_ENABLED=0", "go", "test", "-c", "-tags=heavy", "-vet=off", "-ldflags=-s -w", "-o", path, "./internal/data/transfer")
	})
	unit, err := os.ReadFile("../../packaging/systemd/ganglion.service")
	if err != nil {
		t.Fatal(err)
	}
	h := host{Boot(t, Options{Debian: nspawn.Debian12, Packages: []string{"lvm2"}}), t}
	h.CopyIn(t, tests, "/root/transfer.test")
	h.WriteFile(t, "/etc/systemd/system/sandbox@.service", unit)
	h.WriteFile(t, "/etc/systemd/system/sandbox@.service.d/test.conf", []byte(`[Service]
Type=oneshot
Restart=no
WatchdogSec=0
TimeoutStartSec=infinity
StandardOutput=truncate:/root/%i.out
ExecStart=
ExecStart=/root/transfer.test -test.v -test.run MixedWrites -watch-rounds 50 -watch-dir /mnt/%i
`))
	t.Log(h.must("sh", "-ec", `
		uname -r; chmod +x /root/transfer.test; systemctl daemon-reload
		truncate -s 200M /root/disk
		disk=$(losetup --find --show --partscan /root/disk)
		addpart $disk 1 2048 100000; addpart $disk 2 110000 100000; addpart $disk 3 220000 100000
		vgcreate -q test ${disk}p1 ${disk}p3; lvcreate -q -n data -l 100%FREE -i 2 test
		mkdir /mnt/partition /mnt/lvm
		mkfs.ext4 -q -b 4096 ${disk}p2; mount ${disk}p2 /mnt/partition
		mkfs.ext4 -q -b 4096 /dev/test/data; mount /dev/test/data /mnt/lvm`))

	for _, disk := range []string{"partition", "lvm"} {
		out := h.must("sh", "-c", "systemctl start sandbox@$1; cat /root/$1.out", "sh", disk)
		if t.Logf("%s:\n%s", disk, out); !strings.HasSuffix(out, "\nPASS") || strings.Contains(out, "--- SKIP") {
			t.Error("the test has not passed on", disk)
		}
	}
}
