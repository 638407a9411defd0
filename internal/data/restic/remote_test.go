//go:build linux

package restic

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
)

// serveREST returns r behind restic's REST protocol. A request that intercept takes is not served.
func serveREST(t *testing.T, r Repository, intercept func(http.ResponseWriter, *http.Request) bool) Repository {
	dir := r.Location
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		switch path := filepath.Join(dir, req.URL.Path); {
		case intercept(w, req):
		case strings.HasSuffix(req.URL.Path, "/"):
			names := []string{}
			entries, _ := os.ReadDir(path)
			for _, e := range entries {
				names = append(names, e.Name())
			}
			json.NewEncoder(w).Encode(names)
		case req.Method == http.MethodPost:
			content, _ := io.ReadAll(req.Body)
			os.WriteFile(path, content, 0o600)
		case req.Method == http.MethodDelete:
			os.Remove(path)
		default:
			http.ServeFile(w, req, path)
		}
	}))
	t.Cleanup(server.Close)
	r.Location = "rest:" + server.URL + "/"
	return r
}

func TestAppendOnlyRepositoryTakesBackupsAndReportsRefusedDeletes(t *testing.T) {
	var refused atomic.Int32
	r := serveREST(t, quick(t), func(w http.ResponseWriter, req *http.Request) bool {
		if req.Method != http.MethodDelete || strings.HasPrefix(req.URL.Path, "/locks/") {
			return false
		}
		refused.Add(1)
		w.WriteHeader(http.StatusForbidden)
		return true
	})
	s, err := r.Backup(t.Context(), source(t, db))
	must(t, err)
	must(t, r.Check(t.Context(), 1, 1))
	var declared, undeclared Error
	r.AppendOnly = true
	r.forgetIncompleteSnapshot(t.Context(), s, nil, &declared)
	if !strings.Contains(declared.Remedy, "may remain (the repository is append-only)") || refused.Load() > 0 {
		t.Errorf("%d removals; %s", refused.Load(), declared.Remedy)
	}
	r.AppendOnly = false
	if r.forgetIncompleteSnapshot(t.Context(), s, nil, &undeclared); !strings.Contains(undeclared.Remedy, "may remain") {
		t.Errorf("the refusal is not reported: %q", undeclared.Remedy)
	}
	wantError(t, r.annotateAndRedact("forget", r.run(t.Context(), command{args: []string{"forget", s.ID}})), KindDenied, "append_only = true")
}

// serveSFTP returns r behind the real sshd, and the count of its connections.
func serveSFTP(t *testing.T, r Repository) (Repository, *atomic.Int32) {
	const sshd = "/usr/sbin/sshd"
	if _, err := os.Stat(sshd); err != nil {
		t.Skip("needs sshd: make deps installs it")
	}
	os.MkdirAll("/run/sshd", 0o755) // only root's sshd needs it
	key := filepath.Join(t.TempDir(), "key")
	output(t, exec.Command("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key))
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	must(t, err)
	var logins atomic.Int32
	var serving sync.WaitGroup
	t.Cleanup(func() { listener.Close(); serving.Wait() })
	serving.Go(func() {
		for {
			conn, err := listener.AcceptTCP()
			if err != nil {
				return
			}
			logins.Add(1)
			socket, _ := conn.File()
			cmd := exec.Command(sshd, "-i", "-f", "/dev/null", "-h", key, "-oAuthorizedKeysFile="+key+".pub", "-oStrictModes=no", "-oSubsystem=sftp internal-sftp")
			cmd.Stdin, cmd.Stdout = socket, socket
			if err := cmd.Start(); err != nil {
				t.Error(err)
			}
			defer func() { conn.CloseRead(); cmd.Wait(); socket.Close(); conn.Close() }()
		}
	})
	me, err := user.Current()
	must(t, err)
	private, _ := os.ReadFile(key)
	public, _ := os.ReadFile(key + ".pub")
	r.Location = fmt.Sprintf("sftp://%s@%s/%s", me.Username, listener.Addr(), r.Location)
	r.SSHKey, r.KnownHosts = string(private), "* "+string(public)
	return r, &logins
}

func TestSFTPMaintenanceReusesItsConnection(t *testing.T) {
	r, logins := serveSFTP(t, quick(t))
	r.CacheDir = filepath.Join(r.CacheDir, strings.Repeat("too long for a socket ", 5))
	_, err := r.Backup(t.Context(), source(t, db))
	must(t, err)
	must(t, r.Check(t.Context(), 1, 1))
	must(t, r.Prune(t.Context()))
	if n := logins.Load(); n >= 5 {
		t.Errorf("%d logins", n)
	}
	t.Log(logins.Load(), "logins")

	r.KnownHosts = "* ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAI" + strings.Repeat("A", 43)
	if _, err := r.Snapshots(t.Context()); err == nil {
		t.Error("other known hosts get the connection")
	}
}
