package login

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

// The layout of the login store. The first login is in Dir itself, where earlier releases look for it. Each further login
// has a directory in extraLoginsDir.
const (
	extraLoginsDir = "logins"
	loginFile      = "login.json"
	defaultFile    = "default" // holds the name of the default login
	firstLoginName = "first"   // name given to the first login if it has no login.json
)

// MaxHosts is the most hosts that a login remembers.
const MaxHosts = 16

// Host is a host of the mesh that accepts the requests of operators.
type Host struct {
	Name string `json:"name"`
	Addr string `json:"addr"` // the address of its mesh port
}

// Login is the record that an operator's machine keeps about a mesh: its name, addresses and credentials.
type Login struct {
	Name     string    `json:"name"`
	Mesh     string    `json:"mesh"`
	Operator string    `json:"operator"`
	Addr     string    `json:"addr"`           // HOST:PORT as the user typed it; behind NAT it may be the only address that works
	Last     string    `json:"last,omitempty"` // the address that worked last
	Hosts    []Host    `json:"hosts"`
	Listed   time.Time `json:"listed,omitzero"` // when Hosts was stored
	SSH      []SSHHost `json:"ssh,omitempty"`

	Dir    string `json:"-"`
	Damage error  `json:"-"` // why loginFile cannot be read
}

// Files returns the paths of the login's certificate, key and CA, in the order of Vars.
func (l Login) Files() (paths [3]string) {
	for i, name := range Files {
		paths[i] = filepath.Join(l.Dir, name)
	}
	return paths
}

// Store holds the logins of a user.
type Store struct{ dir string }

// Open returns the login store in Dir. For a user without a home directory the store is empty.
func Open(getenv func(string) string) Store { return Store{Dir(getenv)} }

// List returns all logins, beginning with the one in Dir.
func (s Store) List() (all []Login) {
	if s.dir == "" {
		return nil
	}
	dirs := []string{s.dir}
	further, _ := os.ReadDir(filepath.Join(s.dir, extraLoginsDir)) // the directory is missing unless the user has several logins
	for _, e := range further {
		dirs = append(dirs, filepath.Join(s.dir, extraLoginsDir, e.Name()))
	}

	for _, dir := range dirs {
		if _, err := os.Stat(filepath.Join(dir, Files[0])); err == nil {
			l := readLogin(dir)
			if dir == s.dir {
				l.Name = cmp.Or(l.Name, firstLoginName)
			}
			l.Name = cmp.Or(l.Name, filepath.Base(dir))
			all = append(all, l)
		}
	}
	return all
}

func readLogin(dir string) Login {
	path := filepath.Join(dir, loginFile)
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return Login{Dir: dir}
	}
	var l Login
	if err == nil {
		if l, err = parseLogin(b); err != nil {
			err = fmt.Errorf("%s: %w", path, err)
		}
	}
	l.Dir, l.Damage = dir, err
	return l
}

func parseLogin(b []byte) (l Login, err error) {
	if err := json.Unmarshal(textfile.Decode(b), &l); err != nil {
		return Login{}, err
	}
	err = cmp.Or(CheckName(l.Name), CheckAddr(l.Addr))
	for _, h := range l.Hosts {
		err = cmp.Or(err, CheckAddr(h.Addr))
	}
	if err != nil {
		return Login{}, err
	}
	return l, nil
}

var (
	validName = lazyregexp.New(`^[a-z0-9][a-z0-9_.-]{0,79}$`)
	validHost = lazyregexp.New(`^[\pL\pN_.:%-]{1,255}$`)
)

// CheckName refuses a name that no login can have.
func CheckName(name string) error {
	if name == Local {
		return errors.New("the name local stands for the agent of this machine; choose another")
	}
	if !validName().MatchString(name) {
		return fmt.Errorf("name %s: want up to 80 lower-case letters, digits, dots, dashes and underscores", textfile.QuoteArgForMessage(name))
	}
	return nil
}

// CheckAddr refuses an address that is not HOST:PORT.
func CheckAddr(addr string) error {
	host, port, err := net.SplitHostPort(addr)
	if n, bad := strconv.ParseUint(port, 10, 16); err != nil || bad != nil || n == 0 || !validHost().MatchString(host) {
		return fmt.Errorf("address %s: want HOST:PORT", textfile.QuoteArgForMessage(addr))
	}
	return nil
}

// Find returns the login of a name.
func (s Store) Find(name string) (Login, error) {
	var names []string
	for _, l := range s.List() {
		if l.Name == name {
			return l, nil
		}
		names = append(names, l.Name)
	}
	if len(names) == 0 {
		return Login{}, fmt.Errorf("find login %s: there are no logins; run ganglion login", textfile.QuoteArgForMessage(name))
	}
	return Login{}, fmt.Errorf("find login %s: no such login; there are %s (ganglion logins)",
		textfile.QuoteArgForMessage(name), textfile.Escaped(strings.Join(names, ", ")))
}

// Default returns the name that the user has chosen with SetDefault, or "".
func (s Store) Default() string {
	if s.dir == "" {
		return ""
	}
	b, _ := os.ReadFile(filepath.Join(s.dir, defaultFile)) // a missing file means that there is no default login
	return strings.TrimSpace(string(textfile.Decode(b)))
}

// SetDefault chooses a login, or Local, for the commands that name none.
func (s Store) SetDefault(name string) error {
	if s.dir == "" {
		return errors.New("store the default: HOME is not set")
	}
	if err := os.MkdirAll(s.dir, 0o700); err != nil {
		return err
	}
	return durable.ReplacePrivate(filepath.Join(s.dir, defaultFile), []byte(name+"\n"))
}

// FindOrPrepareLogin decides where "ganglion login" stores its credentials, and returns the Login to create or replace. The mesh is
// identified by the hash of its CA. If no name is given, an existing login for that mesh is reused. If there is none, the
// result is unnamed and the caller must name it.
func (s Store) FindOrPrepareLogin(name, caHash string) (Login, error) {
	if s.dir == "" {
		return Login{}, errors.New("HOME is not set; name a directory for the credentials with --dir")
	}

	all := s.List()
	if name == "" {
		switch same := slices.DeleteFunc(all, func(l Login) bool { return !DirHasCACertificate(l.Dir, caHash) }); {
		case len(same) > 1:
			return Login{}, fmt.Errorf("%s and %s are both logins of this mesh; name one, or a new one, with --as", same[0].Name, same[1].Name)
		case len(same) == 1:
			return same[0], nil
		}
	} else if err := CheckName(name); err != nil {
		return Login{}, err
	} else if l, err := s.Find(name); err == nil && DirHasCACertificate(l.Dir, caHash) {
		return l, nil
	} else if err == nil {
		return Login{}, fmt.Errorf("%s is the login of another mesh; choose another name, or run ganglion logout %[1]s", name)
	}

	// The login in the store's top directory is the implicit default. Use that directory only if there is no other login, so
	// that adding a login never changes the default.
	if len(s.List()) == 0 && (FirstCredentialFileIn(s.dir) == "" || DirHasCACertificate(s.dir, caHash)) {
		return Login{Name: name, Dir: s.dir}, nil
	}
	return Login{Name: name, Dir: filepath.Join(s.dir, extraLoginsDir, cmp.Or(name, "id-"+caHash[:min(len(caHash), 12)]))}, nil
}

// UnusedLoginName returns an unused login name: the name of the mesh, with a number appended if that is taken.
func (s Store) UnusedLoginName(mesh string) string {
	if !validName().MatchString(mesh + "-100") {
		mesh = "mesh"
	}
	name := mesh
	for n := 2; ; n++ {
		if _, err := s.Find(name); err != nil && name != Local {
			return name
		}
		name = mesh + "-" + strconv.Itoa(n)
	}
}

// DirHasCACertificate reports whether dir holds the CA certificate whose hash is ca.
func DirHasCACertificate(dir, ca string) bool {
	b, _ := os.ReadFile(filepath.Join(dir, Files[2])) // an unreadable file has no hash
	hash, err := trust.CAHash(textfile.Decode(b))
	return err == nil && hash == ca
}

// FirstCredentialFileIn returns the name of the first credential file (see Files) that exists in dir, or "".
func FirstCredentialFileIn(dir string) string {
	for _, name := range Files {
		if _, err := os.Lstat(filepath.Join(dir, name)); err == nil {
			return name
		}
	}
	return ""
}

// Save stores the login's record. It does not write the certificate, the key or the CA.
func (l Login) Save() error {
	b, err := json.MarshalIndent(l, "", "  ")
	if err != nil {
		return err
	}
	return durable.ReplacePrivate(filepath.Join(l.Dir, loginFile), append(b, '\n'))
}

// SaveKnownHosts saves the address that last worked and the mesh's host list. A nil list keeps the stored one. Nothing is written
// if the login was replaced or removed meanwhile, or if its file belongs to another user, as under sudo.
func (l Login) SaveKnownHosts(lastWorkingAddr string, hosts []Host) error {
	stored := readLogin(l.Dir)
	info, err := os.Stat(filepath.Join(l.Dir, loginFile))
	if err != nil || stored.Name != l.Name || stored.Addr != l.Addr {
		return err
	}
	if st, ok := info.Sys().(*syscall.Stat_t); ok && int(st.Uid) != os.Geteuid() {
		return nil
	}

	listed := hosts != nil && (!slices.Equal(hosts, stored.Hosts) || stored.HostListIsStale())
	if listed {
		stored.Hosts, stored.Listed = hosts, time.Now().UTC().Truncate(time.Second)
	} else if stored.Last == lastWorkingAddr {
		return nil
	}
	if stored.Last = lastWorkingAddr; listed {
		stored.dropRemovedSSHHosts()
	}
	return stored.Save()
}

// HostListIsStale reports whether Hosts was stored more than an hour ago.
func (l Login) HostListIsStale() bool { return time.Since(l.Listed).Abs() > time.Hour }

// Forget removes the files of a login. Other files in its directory stay.
func (s Store) Forget(l Login) error {
	paths := l.Files()
	// the certificate goes last, so that List finds a partly removed login
	remove := []string{paths[1], paths[2], filepath.Join(l.Dir, loginFile), paths[0]}
	if s.Default() == l.Name {
		remove = append(remove, filepath.Join(s.dir, defaultFile))
	}

	for _, path := range remove {
		if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if l.Dir != s.dir {
		_ = os.Remove(l.Dir) // it fails if the user keeps other files there
	}
	return nil
}
