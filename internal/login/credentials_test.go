package login

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

// home is the variables of a user.
type home map[string]string

func newHome(t *testing.T) home      { return home{"HOME": t.TempDir()} }
func (h home) get(key string) string { return h[key] }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// logIn stores a login of a new mesh, as the command does.
func (h home) logIn(t *testing.T, as, mesh, addr string) (l Login, ca string) {
	t.Helper()
	authority, err := trust.NewAuthority(strings.Repeat("a", 32), mesh)
	must(t, err)
	ca, err = trust.CAHash(authority.CertPEM)
	must(t, err)
	l, err = Open(h.get).FindOrPrepareLogin(as, ca)
	must(t, err)
	if l.Addr = addr; l.Name == "" {
		l.Name = Open(h.get).UnusedLoginName(mesh)
	}
	must(t, os.MkdirAll(l.Dir, 0o700))
	for _, path := range l.Files() {
		must(t, durable.ReplacePrivate(path, authority.CertPEM))
	}
	must(t, l.Save())
	return l, ca
}

func TestChooseAgentAndCredentials(t *testing.T) {
	for _, c := range []struct {
		name            string
		vars            home
		flag, standard  string
		isHost          bool
		login, addr, no string
	}{
		{name: "a laptop uses its first login", login: "main"},
		{name: "a host uses its socket", isHost: true},
		{name: "the default, on a host", isHost: true, standard: "b", login: "b"},
		{name: "the default local", standard: Local},
		{name: "a default that is gone", standard: "c", no: "there are main, b"},
		{name: "the variable before the default", vars: home{LoginVar: "b"}, standard: "main", login: "b"},
		{name: "the flag before all variables", vars: home{LoginVar: "main", AddrVar: "https://a:1", Vars[0]: "c"}, flag: "b", login: "b"},
		{name: "the flag local", vars: home{AddrVar: "https://a:1"}, flag: Local},
		{name: "a socket before the default", vars: home{AddrVar: "unix:/s"}, standard: "b", addr: "unix:/s"},
		{name: "an unknown address", vars: home{AddrVar: "https://x:1"}, isHost: true, login: "main", addr: "https://x:1"},
		{name: "an unknown address and a default", vars: home{AddrVar: "https://x:1"}, standard: "b", login: "b", addr: "https://x:1"},
		{name: "a known address", vars: home{AddrVar: "https://a:1/,https://x:1"}, standard: "b", login: "main", addr: "https://a:1/,https://x:1"},
		{name: "an address for a login", vars: home{AddrVar: "https://a:1", LoginVar: "b"}, login: "b", addr: "https://a:1"},
		{name: "files of the user's own", vars: home{AddrVar: "https://a:1", Vars[0]: "c"}, addr: "https://a:1"},
		{name: "a login and a socket", vars: home{AddrVar: "unix:/s", LoginVar: "b"}, no: "unset"},
		{name: "a login and files", vars: home{Vars[1]: "k", LoginVar: "b"}, no: "unset"},
		{name: "a path as a name", flag: "../b", no: "no such login"},
	} {
		t.Run(c.name, func(t *testing.T) {
			h := newHome(t)
			h.logIn(t, "", "main", "a:1")
			h.logIn(t, "b", "main", "b:1")
			if c.standard != "" {
				must(t, Open(h.get).SetDefault(c.standard))
			}
			for key, value := range c.vars {
				h[key] = value
			}
			got, err := Choose(h.get, "", c.flag, c.isHost)
			if c.no != "" {
				if err == nil || !strings.Contains(err.Error(), c.no) {
					t.Fatalf("got %v, want an error with %q", err, c.no)
				}
				return
			}
			must(t, err)
			name := ""
			if got.Login != nil {
				if name = got.Login.Name; got.Files != got.Login.Files() {
					t.Errorf("files %v", got.Files)
				}
			}
			if name != c.login || got.Addr != c.addr {
				t.Errorf("login %q at %q, want %q at %q", name, got.Addr, c.login, c.addr)
			}
		})
	}
}

func TestOldCredentialFilesWorkWithAnExplicitAddress(t *testing.T) {
	h := newHome(t)
	l, _ := h.logIn(t, "", "main", "a:1")
	must(t, os.Remove(filepath.Join(l.Dir, loginFile)))
	if got, err := Choose(h.get, "", "", false); err != nil || got.Remote() {
		t.Errorf("without an address: %+v, %v", got, err)
	}
	if got, err := Choose(h.get, "https://a:1", "", false); err != nil || got.Files[1] != filepath.Join(h["HOME"], ".config/ganglion/key.pem") {
		t.Errorf("with an address: %+v, %v", got, err)
	}
}

func TestMeshesOfOneNameAreKeptApart(t *testing.T) {
	h := newHome(t)
	store := Open(h.get)
	first, _ := h.logIn(t, "", "main", "a:1")
	second, ca := h.logIn(t, "", "main", "b:1")
	if again, err := store.FindOrPrepareLogin("", ca); err != nil || again.Dir != second.Dir || again.Name != "main-2" {
		t.Errorf("a second login to the second mesh: %+v, %v", again, err)
	}
	for _, name := range []string{"main", "../x", Local} {
		if l, err := store.FindOrPrepareLogin(name, ca); err == nil {
			t.Errorf("%s: it would write to %s", name, l.Dir)
		}
	}
	must(t, store.SetDefault("main"))
	must(t, store.Forget(first))
	if left, _ := os.ReadDir(first.Dir); len(left) != 1 || len(store.List()) != 1 {
		t.Errorf("after Forget: %v", left)
	}
	h.logIn(t, "c", "main", "c:1")
	if got, err := Choose(h.get, "", "", false); err == nil {
		t.Errorf("without a default it chose %s", got.Login.Name)
	}
}

func TestSaveKnownHostsUpdatesALoginButDoesNotRecreateADeletedOne(t *testing.T) {
	h := newHome(t)
	l, _ := h.logIn(t, "", "main", "a:1")
	path := filepath.Join(l.Dir, loginFile)
	must(t, os.WriteFile(path, []byte("\ufeff{\r\n\"name\": \"main\", \"addr\": \"a:1\"\r\n}\r\n"), 0o644))
	must(t, l.SaveKnownHosts("b:1", []Host{{"b", "b:1"}}))
	must(t, l.SaveKnownHosts("c:1", nil))
	info, err := os.Stat(path)
	if got := readLogin(l.Dir); err != nil || info.Mode().Perm() != 0o600 || got.Last != "c:1" || len(got.Hosts) != 1 || got.HostListIsStale() {
		t.Errorf("%+v, %v, %v", got, info, err)
	}
	must(t, os.WriteFile(path, []byte("{"), 0o600))
	if _, err := Choose(h.get, "", "", false); err == nil || !strings.Contains(err.Error(), path) {
		t.Errorf("a damaged login: %v", err)
	}
	must(t, Open(h.get).Forget(l))
	if l.SaveKnownHosts("b:1", nil); pathExists(path) {
		t.Error("a command that still ran has brought a login back")
	}
}

func FuzzParse(f *testing.F) {
	f.Add([]byte(`{"name": "main", "addr": "[::1]:7947", "hosts": [{"name": "h1", "addr": "10.0.0.1:7947"}]}`))
	f.Add([]byte(`{"name": "../x", "addr": "a/b:1"}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		l, _ := parseLogin(b)
		text := l.Name + l.Addr
		for _, h := range l.Hosts {
			text += h.Addr
		}
		if strings.ContainsAny(text, "/ ,\n\x1b") {
			t.Errorf("it accepts %+v", l)
		}
	})
}
