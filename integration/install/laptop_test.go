//go:build linux

package install

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/creack/pty"

	"github.com/ganglion-mesh/ganglion/integration/nspawn"
)

var sshHost = nspawn.Options{
	Debian:   nspawn.Debian13,
	Packages: []string{"openssh-server", "sudo", "restic", "curl", "ca-certificates", "tcsh"}, Disk: "/var/lib/ganglion",
}

func TestBuildSSHHosts(t *testing.T) { nspawn.Prepare(t, sshHost) }

const (
	officeNet    = "10.88.12."
	sudoPassword = `it's a "$ecret" \n`

	// bareHost makes a machine as awkward as real ones are: no forwarding, no curl, and login shells
	// that print. $0 is the laptop's key, and $1 the password of the user admin.
	bareHost = `rm -rf /usr/sbin/policy-rc.d /usr/bin/curl /etc/apt/sources.list /etc/apt/sources.list.d/* /var/lib/apt/lists/*
		echo "127.0.1.1 $(uname -n)" >>/etc/hosts
		useradd --create-home --groups sudo --shell /usr/bin/tcsh admin
		printf 'admin:%s\n' "$1" | chpasswd --crypt-method SHA512
		echo "$0" >/etc/ssh/keys
		printf 'AuthorizedKeysFile /etc/ssh/keys\nDisableForwarding yes\nUsePAM no\n' >/etc/ssh/sshd_config.d/test.conf
		echo 'printf welcome; echo no mail >&2; set -x' >/root/.bashrc
		echo 'echo welcome' >/home/admin/.cshrc
		systemctl enable --now --no-reload ssh`
)

// office is a laptop and machines with sshd, on a switch with no way out. The laptop is a booted host
// too, so its ssh sees nothing of this machine.
type office struct {
	*shop
	laptop *host
	// answers has what the user types when the terminal shows a text.
	answers map[string]string
}

func openOffice(t *testing.T) *office {
	nspawn.Prepare(t, sshHost)
	o := &office{shop: &shop{T: t, lan: fmt.Sprintf("gt%d-office", os.Getpid())}}
	o.answers = map[string]string{"[y/N] ": "y\n", "Password for sudo": sudoPassword + "\r"}
	o.sh("ip netns add $0; ip -n $0 link set lo up; ip -n $0 link add br0 up type bridge; ip -n $0 addr add ${1}100/24 dev br0", o.lan, officeNet)
	t.Cleanup(func() { o.sh("ip netns del $0", o.lan) })
	opt := sshHost
	opt.Disk = ""
	o.laptop = o.plug(opt, "laptop", 99)
	deb := build(t, oldVersion, "deb")
	o.laptop.CopyIn(t, filepath.Join(filepath.Dir(deb), "ganglion-linux-"+runtime.GOARCH), "/usr/local/bin/ganglion", 0o755)
	o.laptop.CopyIn(t, deb, "/root/dist/"+filepath.Base(deb), 0o644)
	o.laptop.must("sh", "-ec", `rm /usr/bin/restic; mkdir -p /root/.ssh; cd /root/.ssh; ssh-keygen -q -t ed25519 -N '' -f id_ed25519
		echo "* $(cat /etc/ssh/ssh_host_ed25519_key.pub)" >known_hosts
		echo 'RequestTTY force' >config
		for n in 1 2 3 4 5; do printf 'Host box%s\nHostName %s\n' $n $0$n; done >>config`, officeNet)
	return o
}

func (o *office) plug(opt nspawn.Options, name string, n int) *host {
	h := bootWith(o.T, opt, name, fmt.Sprint(officeNet, n))
	o.sh(`ip -n $0 link add to$2 up master br0 type veth peer name eth0 netns $1
		ip -n $1 addr add $2/24 dev eth0; ip -n $1 link set eth0 up`, o.lan, h.Netns, h.addr)
	return h
}

// box boots the next machine, which the laptop's ssh knows as box1, box2 and so on.
func (o *office) box(hostname string) *host {
	n := len(o.hosts) + 1
	h := o.plug(sshHost, fmt.Sprint("box", n), n)
	h.must("sh", "-ec", `hostname $0; echo $0 >/etc/hostname`, hostname)
	h.must("sh", "-ec", bareHost, o.laptop.must("cat", "/root/.ssh/id_ed25519.pub"), sudoPassword)
	o.hosts = append(o.hosts, h)
	return h
}

// terminal types a line on the laptop, and returns all that the terminal has shown.
func (o *office) terminal(line string) (string, error) {
	ctx, cancel := context.WithTimeout(o.Context(), 15*time.Minute)
	defer cancel()
	begun := time.Now()

	cmd := o.laptop.Command(ctx, "env", "TERM=xterm", "NO_COLOR=1", "USER=ann", "sh", "-c", "trap : INT; cd; . ./.profile; "+line)
	tty, err := pty.StartWithSize(cmd, &pty.Winsize{Rows: 50, Cols: 200})
	if err != nil {
		return "", err
	}
	defer tty.Close()

	shown, answered := "", 0
	for buf := make([]byte, 4096); ; {
		n, err := tty.Read(buf)
		if err != nil {
			break
		}
		shown += string(buf[:n])
		for prompt, answer := range o.answers {
			if strings.Contains(shown[answered:], prompt) {
				answered = len(shown)
				io.WriteString(tty, answer)
			}
		}
	}

	var screen []string
	for row := range strings.SplitSeq(shown, "\n") {
		overwritten := strings.Split(row, "\r\x1b[K")
		screen = append(screen, strings.TrimSpace(overwritten[len(overwritten)-1]))
	}
	shown = strings.TrimSpace(strings.Join(screen, "\n"))
	o.Logf("$ %s   # %v\n%s", line, time.Since(begun).Round(100*time.Millisecond), shown)
	return shown, cmd.Wait()
}

// works types a line that must succeed and show some texts.
func (o *office) works(line string, wants ...string) string {
	o.Helper()
	shown, err := o.terminal(line)
	if err != nil {
		o.Fatalf("%s: %v", line, err)
	}
	o.shows(shown, wants...)
	return shown
}

// fails types a line that must fail, and end with one line that has some texts.
func (o *office) fails(line string, wants ...string) string {
	o.Helper()
	shown, err := o.terminal(line)
	if err == nil {
		o.Fatalf("%s has succeeded", line)
	}
	o.shows(shown[strings.LastIndex(shown, "\n")+1:], wants...)
	return shown
}

func (o *office) shows(shown string, wants ...string) {
	o.Helper()
	for _, want := range wants {
		if !strings.Contains(shown, want) {
			o.Errorf("%q is not in %q", want, shown)
		}
	}
}

// sshLogins counts the authentications at all machines.
func (o *office) sshLogins() (n int) {
	for _, h := range o.hosts {
		n += strings.Count(h.must("sh", "-c", "journalctl --sync; journalctl --output=cat --unit=ssh"), "Accepted publickey")
	}
	return n
}

// untouched checks that nothing of ganglion is on the machines, and no ssh is left on the laptop.
func (o *office) untouched(machines ...*host) {
	o.Helper()
	o.laptop.await(func() error {
		left := o.laptop.running("ganglion-ssh-") + o.laptop.must("find", "/tmp", "-name", "ganglion*")
		for _, h := range machines {
			left += h.must("find", "/usr/bin", "/var/tmp", "-maxdepth", "1", "-name", "ganglion*")
		}
		if left != "" {
			return fmt.Errorf("left is %s", left)
		}
		return nil
	})
}
