//go:build linux

package container

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

const (
	dirNames  = "names"      // scratch subdirectory with the copy's own hosts, hostname and resolv.conf
	fileAbout = "about.json" // file in dirNames with the copy's Names settings, for an agent that adopts the copy

	// hostsInside is where a copy on the host's network sees its own hosts file. /etc/hosts is a symlink to it, which
	// the copy may replace.
	hostsInside = namesInside + "-hosts"
)

// ResolverSettings has the settings from which a copy's hostname, hosts and resolv.conf files are made.
type ResolverSettings struct {
	App      string     `json:"app"`                // the app that owns the copy's network
	Own      bool       `json:"own,omitempty"`      // the copy does not use the host's network
	Addr     netip.Addr `json:"addr,omitzero"`      // the copy's IP address; zero if it has none of its own
	Hostname string     `json:"hostname,omitempty"` // the copy's hostname; empty means that of the host
	ReadOnly bool       `json:"read_only,omitempty"`

	Extra map[string]string `json:"extra,omitempty"` // additional entries for the hosts file; see intent.Run.ExtraHosts
	// Client is set for a one-off command with its own network. The names of its app then resolve to the app's regular
	// copies, not to the command's own address.
	Client bool `json:"client,omitempty"`

	// Boot and Generation identify the start for which the files were made.
	Boot       string `json:"boot,omitempty"`
	Generation uint64 `json:"generation,omitempty"`
}

func resolverSettingsOf(spec workload.Spec, boot string) ResolverSettings {
	c := spec.Container
	return ResolverSettings{
		Client: spec.ID.IsOneOff() && c.NetOf.ID.App == "", Boot: boot, Generation: spec.Generation,
		App: cmp.Or(c.NetOf.ID.App, spec.ID.App), Own: c.OwnNetwork(), Addr: c.Net.Addr, Hostname: c.Hostname, ReadOnly: c.ReadOnly, Extra: c.ExtraHosts,
	}
}

// HostsEntriesFunc returns the names and addresses to put into the hosts files of an app whose copies have their own network. The
// zero Addr stands for the copy's own address. It must be safe for concurrent use.
type HostsEntriesFunc = func(app string, client bool) map[string]netip.Addr

// SetNeighbours sets the function that supplies the names for containers' hosts files. It applies to later starts, and makes
// KeepResolverFilesUpdated update the running copies. It never blocks.
func (h *Host) SetNeighbours(lookup HostsEntriesFunc) {
	h.hostsEntriesFunc.Store(&lookup)
	wakeup.Send(h.namesChanged)
}

// defaultHostsEntries are the lines with which Docker begins a hosts file.
var defaultHostsEntries = []string{
	"127.0.0.1 localhost", "::1 localhost ip6-localhost ip6-loopback",
	"fe00:: ip6-localnet", "ff00:: ip6-mcastprefix", "ff02::1 ip6-allnodes", "ff02::2 ip6-allrouters",
}

// hostsFileEntries returns the lines of a container's /etc/hosts. They combine the entries inherited from the machine, the app's
// extra hosts, the container's hostname, and the names of apps. The hostname wins over an app of the same name. A program
// may listen on its hostname, and could not bind the app's service address.
func (s ResolverSettings) hostsFileEntries(inherited []string, lookupApps *HostsEntriesFunc) []string {
	var self, aliases []string
	if s.Hostname != "" {
		short, _, _ := strings.Cut(s.Hostname, ".")
		aliases = slices.Compact([]string{s.Hostname, short})
		self = []string{cmp.Or(s.Addr, netip.AddrFrom4([4]byte{127, 0, 1, 1})).String() + " " + strings.Join(aliases, " ")}
	}

	extra, declared := s.extraEntries()
	if !s.Own {
		inherited = withoutNames(inherited, declared)
		if slices.ContainsFunc(inherited, func(entry string) bool { return slices.Contains(strings.Fields(entry), s.Hostname) }) {
			self = nil
		}
		return slices.Concat(inherited, extra, self)
	}

	entries := slices.Concat(defaultHostsEntries, extra, self)
	if s.Addr.IsValid() && lookupApps != nil {
		for _, name := range aliases {
			declared[strings.ToLower(name)] = true
		}
		addrs := (*lookupApps)(s.App, s.Client)
		for _, name := range slices.Sorted(maps.Keys(addrs)) {
			if !declared[strings.ToLower(name)] {
				entries = append(entries, cmp.Or(addrs[name], s.Addr).String()+" "+name)
			}
		}
	}
	return entries
}

// extraEntries returns the hosts file lines for the app's extra hosts, and their names in lower case. They take
// precedence over the same names of the host and of apps.
func (s ResolverSettings) extraEntries() (entries []string, names map[string]bool) {
	gateway := netip.AddrFrom4([4]byte{127, 0, 0, 1})
	if s.Addr.IsValid() {
		gateway = netip.PrefixFrom(s.Addr, 24).Masked().Addr().Next() // the gateway has the first address of the host's /24
	}
	names = map[string]bool{}
	for _, name := range slices.Sorted(maps.Keys(s.Extra)) {
		to := s.Extra[name]
		if to == intent.HostGateway {
			to = gateway.String()
		}
		entries, names[strings.ToLower(name)] = append(entries, to+" "+name), true
	}
	return entries, names
}

// withoutNames returns the entries of a hosts file without some names, which are in lower case.
func withoutNames(entries []string, names map[string]bool) (kept []string) {
	if len(names) == 0 {
		return entries
	}
	for _, entry := range entries {
		fields := slices.DeleteFunc(strings.Fields(entry), func(name string) bool { return names[strings.ToLower(name)] })
		if entry = strings.Join(fields, " "); len(fields) > 1 && !slices.Contains(kept, entry) {
			kept = append(kept, entry)
		}
	}
	return kept
}

// containerResolvConf returns the resolv.conf of a copy with a network of its own, given the host's.
func containerResolvConf(hostResolvConf []byte) string {
	text := "nameserver 127.0.0.11\n"
	for line := range strings.Lines(string(hostResolvConf)) {
		if fields := strings.Fields(line); len(fields) > 1 && slices.Contains([]string{"search", "domain", "options"}, fields[0]) {
			text += strings.Join(fields, " ") + "\n"
		}
	}
	return text
}

// prepareResolverFiles makes a copy's own hosts, hostname and resolv.conf files. After a crash of the copy, it only updates
// the hosts file. After a requested restart or a reboot it makes all anew: they may be outdated, or cut short by a power cut.
func (h *Host) prepareResolverFiles(p *Plan) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if err := h.cacheHostResolverFiles(); err != nil {
		return err
	}

	dir := filepath.Join(p.Scratch, dirNames)
	if made, err := readResolverSettings(dir); err != nil || made.Boot != p.Names.Boot || made.Generation != p.Names.Generation {
		if err = os.RemoveAll(dir); err == nil {
			err = h.createResolverFiles(dir, p.Names)
		}
		if err != nil && (p.Names.Own || len(p.Names.Extra) > 0 || durable.WriteFailureReason(err) == "") {
			return fmt.Errorf("make the name files: %w", err)
		}
		return nil // A full disk is tolerated for a container on the host's network. It then sees the host's hosts, hostname and resolv.conf instead of its own.
	}

	about, _ := json.Marshal(p.Names) // cannot fail: Names holds only plain values and an IP address
	if err := replaceFile(filepath.Join(dir, fileAbout), about); err != nil {
		return fmt.Errorf("make the name files: %w", err)
	}
	if h.updateHostsFile(dir, p.Names) != nil {
		wakeup.Send(h.namesChanged) // KeepResolverFilesUpdated retries, and logs the error
	}
	return nil
}

// createResolverFiles atomically makes the directory dir with a copy's own hosts, hostname and resolv.conf files.
func (h *Host) createResolverFiles(dir string, n ResolverSettings) error {
	about, _ := json.Marshal(n) // cannot fail: Names holds only plain values and an IP address
	_, hosts := planHostsFileEdits(nil, n.hostsFileEntries(h.inheritedHostsEntries(n), h.hostsEntriesFunc.Load()))
	files := map[string]string{fileAbout: string(about), "hosts": hosts}
	if n.Own {
		hostResolvConf, _ := os.ReadFile(filepath.Join(h.etc, "resolv.conf"))
		files["resolv.conf"] = containerResolvConf(hostResolvConf)
	}
	if n.Hostname != "" {
		files["hostname"] = n.Hostname + "\n"
	}

	partialDir := dir + ".half"
	err := os.MkdirAll(partialDir, 0o700)
	for name, text := range files {
		path := filepath.Join(partialDir, name)
		err = cmp.Or(err, os.WriteFile(path, []byte(text), 0o600), os.Chmod(path, 0o644))
	}
	if err != nil {
		return err
	}
	return os.Rename(partialDir, dir)
}

// inheritedHostsEntries returns the lines of the host's /etc/hosts that a copy gets. A copy with its own network gets none.
func (h *Host) inheritedHostsEntries(n ResolverSettings) []string {
	if n.Own {
		return nil
	}
	text, _ := os.ReadFile(filepath.Join(h.dir, namesDir, "hosts"))
	return hostsEntries(text)
}

// updateHostsFile updates the hosts file in dir. For a copy with its own address it does nothing until SetNeighbours has been
// called, so that an adopted copy does not lose its entries.
func (h *Host) updateHostsFile(dir string, n ResolverSettings) error {
	lookup := h.hostsEntriesFunc.Load()
	if n.Addr.IsValid() && lookup == nil {
		return nil
	}
	return updateManagedHostsLines(filepath.Join(dir, "hosts"), n.hostsFileEntries(h.inheritedHostsEntries(n), lookup))
}

// updateAllHostsFiles updates the hosts files of all copies, and returns the first error. It takes mu
// for one copy at a time, so that a start does not wait for all.
func (h *Host) updateAllHostsFiles() (first error) {
	h.mu.Lock()
	_ = h.cacheHostResolverFiles() // an error is reported by the next start of a copy
	h.mu.Unlock()
	found, _ := fs.Glob(os.DirFS(h.dir), "*/*/"+dirNames+"/"+fileAbout)
	for _, path := range found {
		// ignore a copy that has been removed meanwhile
		if err := h.updateHostsFromSavedConfig(filepath.Join(h.dir, filepath.Dir(path))); !errors.Is(err, fs.ErrNotExist) {
			first = cmp.Or(first, err)
		}
	}
	return first
}

func (h *Host) updateHostsFromSavedConfig(dir string) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	n, err := readResolverSettings(dir)
	if errors.As(err, new(*json.SyntaxError)) { // damaged by a power cut, so the copy has not started since
		return nil
	}
	if err != nil {
		return err
	}
	return h.updateHostsFile(dir, n)
}

// readResolverSettings returns the settings from which the name files in dir were made.
func readResolverSettings(dir string) (n ResolverSettings, err error) {
	about, err := os.ReadFile(filepath.Join(dir, fileAbout))
	if err == nil {
		err = json.Unmarshal(about, &n)
	}
	return n, err
}

// cloneResolverFiles clones mounts for the copy's own hosts, hostname and resolv.conf files. A copy that an earlier release has
// prepared has no such files.
func (m *detachedMounts) cloneResolverFiles(p *Plan) error {
	for _, name := range resolverFileNames {
		d := detachedMount{path: filepath.Join("/etc", name), flags: inertMountFlags}
		if name == "hosts" && !p.Names.Own {
			d.path = hostsInside
		}
		if p.Names.ReadOnly {
			d.flags |= unix.MS_RDONLY
		}
		err := m.clone(unix.AT_FDCWD, filepath.Join(p.Scratch, dirNames, name), unix.AT_SYMLINK_NOFOLLOW, d)
		if err != nil && (p.Names.Own && name != "hostname" || !errors.Is(err, fs.ErrNotExist)) {
			return err
		}
	}
	return nil
}

// attachResolverFiles sets up hosts, hostname and resolv.conf in the container's /etc. If the container has its own version
// of a file, that is mounted. Otherwise the file becomes a symlink to the cached version from the host. It runs inside the
// container's root.
func (m *detachedMounts) attachResolverFiles() error {
	taken := map[string]bool{}
	for _, d := range *m {
		taken[d.path] = true
		if info, err := os.Lstat(d.path); err == nil && !info.Mode().IsRegular() { // remove anything but a regular file, because the mount would follow a symlink
			if err := os.RemoveAll(d.path); err != nil {
				return err
			}
		}
	}

	for _, name := range resolverFileNames {
		path, target := filepath.Join("/etc", name), filepath.Join(namesInside, name)
		if name == "hosts" && taken[hostsInside] {
			target = hostsInside
		}
		if now, _ := os.Readlink(path); taken[path] || now == target {
			continue
		}
		if err := errors.Join(os.RemoveAll(path), os.Symlink(target, path)); err != nil {
			return err
		}
	}
	return m.attach(nil)
}
