package dashboard

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// ownSSH returns an environment in which ssh reaches a real sshd as the host "far", through a pipe.
// dir holds that ssh, and the process id of the sshd in the file pid.
func ownSSH(t *testing.T) (env []string, dir string) {
	ssh, sshd, dir := need(t, "ssh"), need(t, "/usr/sbin/sshd"), t.TempDir()
	tiertest.NeedRoot(t, "for sshd, which changes the user")
	os.MkdirAll("/run/sshd", 0o755) // sshd insists on it
	if out, err := exec.Command("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", dir+"/key").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	for name, text := range map[string]string{
		"sshd_config": "HostKey DIR/key\nAuthorizedKeysFile DIR/key.pub\nStrictModes no\nUsePAM no\n",
		"config": "Host far\nProxyCommand DIR/sshd\nHost *\nProxyCommand /bin/false\nUser root\nIdentityFile DIR/key\nBatchMode yes\nLogLevel ERROR\n" +
			"StrictHostKeyChecking no\nUserKnownHostsFile DIR/known\nControlMaster auto\nControlPath DIR/master\nControlPersist 1s\n",
		"sshd": "#!/bin/sh\necho $$ >DIR/pid\nexec " + sshd + " -i -f DIR/sshd_config\n",
		"ssh":  "#!/bin/sh\nexec " + ssh + " -F DIR/config \"$@\"\n",
	} {
		// cat writes the file: a descriptor of this process could leak into a fork, and make the script busy.
		write := exec.Command("sh", "-c", `cat >"$0"; chmod 700 "$0"`, filepath.Join(dir, name))
		write.Stdin = strings.NewReader(strings.ReplaceAll(text, "DIR", dir))
		if err := write.Run(); err != nil {
			t.Fatal(err)
		}
	}
	return []string{fmt.Sprintf("PATH=%s:%s", dir, os.Getenv("PATH"))}, dir
}

func TestDashboardOverSSH(t *testing.T) {
	t.Parallel()
	env, dir := ownSSH(t)
	agent, b := newSimulation(t, 3, 9), newBrowser(t)
	u := startUI(t, env, "--host", "far", "--socket", agent.socket)
	if u.url == "" {
		t.Fatal(u.stderr())
	}
	b.open(u.url)
	b.await("#troubles", "All 9 apps are well.")
	agent.lose(2)
	b.await("#troubles", "Host h3 is lost.")
	b.leave()
	if code := u.stop(); code != 0 {
		t.Errorf("exit %d after ^C: %s", code, u.stderr())
	}

	fails := func(u *ui, want string) {
		t.Helper()
		if code := u.wait(); code != 1 || !strings.Contains(u.stderr(), want) {
			t.Errorf("exit %d, want 1 and %q in: %s", code, want, u.stderr())
		}
	}
	fails(startUI(t, env, "--host", "far", "--socket", agent.socket+"-not"), "ssh reaches far, but not its agent")
	fails(startUI(t, env, "--host", "elsewhere"), "ssh to elsewhere has ended (exit status 255)")
	fails(startUI(t, []string{"PATH=/nowhere"}, "--host", "far"), "needs the ssh command")

	u = startUI(t, env, "--host", "far", "--socket", agent.socket)
	text, _ := os.ReadFile(dir + "/pid")
	pid, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil {
		t.Fatal(err)
	}
	syscall.Kill(pid, syscall.SIGKILL)
	fails(u, "ssh to far has ended")
}
