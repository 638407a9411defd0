//go:build linux

package install

import (
	"os"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/packages/syspackage/syspackagetest"
)

// TestHostAddJoinsTwoClonedMachinesToAMesh takes two cloned machines past each obstacle into a mesh, and governs it from the laptop.
func TestHostAddJoinsTwoClonedMachinesToAMesh(t *testing.T) {
	o := openOffice(t)
	one, two := o.box("debian"), o.box("debian")
	const add, own = "ganglion add one=admin@box1 two=admin@box2", `labels = { zone = "a" } # no end of line`
	two.write(configFile, own, 0o600)
	two.must("rm", "/usr/bin/restic")

	o.fails(add+" </dev/null", "admin@box2: sudo wants a password")
	o.fails("ganglion add root@box1 root@box2", "root@box2: it is named debian, as root@box1 is")
	o.fails("ganglion add root@box1 root@box5", "see that ssh root@box5 works")
	o.laptop.write("/root/other.deb", string(syspackagetest.File("deb", "ganglion", "1.0.0", "riscv64")), 0o644)
	o.fails("ganglion add root@box1 --package other.deb", "it needs the deb for")
	one.must("systemd-run", "python3", "-c", holdLock)
	one.await(func() error { _, err := os.Stat(one.Path("/run/lock-held")); return err })
	o.fails("ganglion add root@box1 --timeout 1s", "has held the lock of dpkg")
	o.answers["release the lock"] = "\x03"
	o.fails(add, "interrupted")
	delete(o.answers, "release the lock")
	o.untouched(one, two)
	one.must("touch", "/run/lock-met")

	logins := o.sshLogins()
	shown := o.works(add, "two has no restic", "the install failed: its package is installed, but the program is not in PATH", "Operator ann", "Well: one, two")
	if asked, n := strings.Count(shown, "Password"), o.sshLogins()-logins; asked != 1 || n != 2 {
		t.Errorf("%d questions for the password, and %d logins of ssh", asked, n)
	}
	state := func() string {
		return two.must("sh", "-c", "stat -c %a $0; cat $0; ganglion token list; systemctl show -p MainPID ganglion", configFile)
	}
	before := state()
	o.shows(before, "600\n"+own+"\nname = \"two\"\nallow_host_blocks = true\n")
	if log := two.must("journalctl"); strings.Contains(before, "any host") || strings.Contains(log, "mesh1.") || strings.Contains(log+shown, "$ecret") {
		t.Errorf("a token is left, or a secret was shown:\n%s\n%s", before, log)
	}
	if o.works(add, "two: is in the mesh already"); state() != before {
		t.Errorf("a second run has changed\n%s\nto\n%s", before, state())
	}

	// A plain login runs no ssh until add has taught it.
	o.works("ganglion token create --role operator --can write >token")
	logins = o.sshLogins()
	o.works("ganglion login " + one.addr + " --token-file token --as plain && ganglion hosts </dev/null")
	o.fails("ganglion token list --login plain", "no token allows", "--ssh")
	o.fails("GANGLION_ADDR=https://"+one.addr+":7947 ganglion token list", "no token allows")
	if n := o.sshLogins() - logins; n != 0 {
		t.Errorf("%d logins of ssh", n)
	}
	two.must("sed", "-i", "/allow_host_blocks/d", configFile)
	o.works("ganglion add root@box1 root@box2 --login plain", "two: takes host blocks now")
	o.works("ganglion token revoke $(cat token) --login plain")
	o.works("ganglion add root@box1 --login plain && ganglion logins use plain", "Operator ann")

	one.must("systemctl", "stop", "ssh")
	o.works("ganglion token list", "going on with root@box2")
	o.works("ganglion leave --ssh root@box2 && ganglion add root@box2 --mesh other", "two: created mesh other")
	one.must("systemctl", "start", "ssh")
	o.fails("ganglion add root@box2", "it is a host of another mesh, named other")
	o.laptop.must("sed", "-i", "s/"+one.addr+"/"+two.addr+"/", "/root/.ssh/config")
	o.fails("ganglion keys rotate", "root@box1: it is no longer a host of this mesh")
	o.untouched()
}

// TestAddWithRPMAndFirewall adds a machine that takes the rpm, and whose ports are closed at first.
func TestAddWithRPMAndFirewall(t *testing.T) {
	needGuide(t)
	o := openOffice(t)
	one, two := o.box("box1"), o.box("box2")
	two.must("rm", "/usr/bin/dpkg-query")
	two.write("/usr/local/bin/rpm", strings.Replace(debianRPM, "--force-debian", "", 1), 0o755) // Debian 13 lacks that option
	const add = "ganglion add root@box1 root@box2"
	o.fails(add, "root@box2: it needs the rpm")
	o.untouched(one, two)
	o.laptop.CopyIn(t, build(t, oldVersion, "rpm"), "/root/dist/ganglion.rpm", 0o644)

	// ssh and sudo both ask, and sudo gets a wrong answer.
	o.laptop.must("sh", "-c", `printf 'Match user admin\nPubkeyAuthentication no\n' >>/root/.ssh/config`)
	usual := o.answers
	o.answers = map[string]string{"'s password:": sudoPassword + "\n", "Password for sudo": "wrong\r"}
	if shown := o.fails("ganglion add admin@box1", "incorrect password"); strings.Count(shown, "'s password:") != 1 {
		t.Error("ssh did not ask once")
	}
	o.answers = usual
	const mistaken = "lables = {}"
	one.write(configFile, mistaken+"\n", 0o600)
	o.answers["box1: installing"] = "\x03"
	o.fails(add, "interrupted")
	delete(o.answers, "box1: installing")
	o.fails(add, "start the agent", "lables")
	if got := one.must("sh", "-c", "dpkg --audit ganglion; cat $0; rm $0", configFile); got != mistaken {
		t.Errorf("left is %q", got)
	}

	closed := func(h *host, ports string, do func()) {
		o.sh(`ip netns exec $0 nft "table inet wall { chain in { type filter hook input priority 0; iifname eth0 $1 drop; }; }"`, h.Netns, ports)
		do()
		o.sh("ip netns exec $0 nft delete table inet wall", h.Netns)
	}
	closed(one, "tcp dport 7947", func() { o.shows(o.fails(add, one.addr+":7947", "open that TCP port"), "port to box2") })
	closed(two, "udp dport 7946", func() { o.fails(add, "not well", "7946") })
	o.works(add, "Well: box1, box2")
	o.shows(two.must("sh", "-c", "rpm --query ganglion; cat $0", configFile), "ganglion-"+oldVersion, "# The agent's configuration", "\nallow_host_blocks = true")
}
