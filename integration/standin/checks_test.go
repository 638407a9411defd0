//go:build linux

package standin_test

import (
	"cmp"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/integration/standin"
)

// faults collects the differences from Docker.
type faults []error

func (f *faults) add(format string, args ...any) { *f = append(*f, fmt.Errorf(format, args...)) }

// answerOf runs a command that prints an Answer.
func (d *deployment) answerOf(args ...string) (a standin.Answer, err error) {
	out, err := d.ganglion(nil, args...)
	if err != nil {
		return a, err
	}
	var text []byte
	for line := range strings.Lines(out) {
		if _, piece, ok := strings.Cut(line, standin.AnswerPrefix); ok {
			text, _ = hex.AppendDecode(text, []byte(strings.TrimSpace(piece))) // Unmarshal fails then
		}
	}
	if err := json.Unmarshal(text, &a); err != nil {
		return a, fmt.Errorf("%s %s: %w in %.200q", args[0], args[1], err, out)
	}
	return a, nil
}

func (d *deployment) ask(copyID string, q standin.Question) (standin.Answer, error) {
	return d.answerOf("exec", copyID, "--", standin.Ask, string(d.json(q)))
}

// checkStart compares the start of each copy, and lets the first copy of each service create its marks.
func (d *deployment) checkStart(s service) error {
	var f faults
	app := d.apps[s.Name]
	copies := []string{app.App}
	if !d.once(s) {
		copies = nil
		for _, c := range app.Copies {
			copies = append(copies, c.ID)
		}
		want := s.GetScale()
		if s.Deploy != nil && s.Deploy.Mode == "global" {
			want = len(copies)
		}
		if app.Ready != want || len(copies) != want || want == 0 {
			return fmt.Errorf("%d of %d copies are ready, want %d: %s", app.Ready, len(copies), want, app.Why)
		}
	}
	for i, id := range copies {
		a, err := d.answerOf("logs", id, "--tail", "1000")
		if err != nil {
			return err
		}
		f.process(s, a)
		if marks := d.marks(s); i == 0 && len(marks) > 0 {
			if !d.once(s) {
				if a, err = d.ask(id, standin.Question{Create: marks}); err != nil {
					return err
				}
			}
			d.created(&f, s, a)
		}
		if d.once(s) {
			d.compareFiles(&f, s, a)
		}
	}
	return errors.Join(f...)
}

// ownVariable reports whether Docker or ganglion sets a variable in every container.
func ownVariable(name string) bool {
	return strings.HasPrefix(name, "GANGLION_") || strings.HasPrefix(name, "PORT_") ||
		slices.Contains([]string{"PATH", "HOME", "HOSTNAME", "TERM", "STATE_DIR", "CREDENTIALS_DIRECTORY"}, name)
}

func (f *faults) process(s service, a standin.Answer) {
	if !slices.Equal(a.Args, argv(s)) {
		f.add("the command is %q, want %q", a.Args, argv(s))
	}
	env := types.NewMapping(a.Env)
	for name, want := range s.Environment {
		if got, set := env[name]; want != nil && (!set || got != *want) {
			f.add("%s is %q (set: %v), want %q", name, got, set, *want)
		}
	}
	for name, got := range env {
		if s.Environment[name] == nil && !ownVariable(name) {
			f.add("%s is %q, want it unset", name, got)
		}
	}
	if want := path.Clean(cmp.Or(s.WorkingDir, imageDir)); a.Dir != want {
		f.add("the directory is %s, want %s", a.Dir, want)
	}
	if uid, gid := ids(s); a.UID != uid || a.GID != gid {
		f.add("the user is %d:%d, want %d:%d", a.UID, a.GID, uid, gid)
	}
	if s.Hostname != "" && !strings.Contains(s.Hostname, "{{") && a.Hostname != s.Hostname {
		f.add("the hostname is %s, want %s", a.Hostname, s.Hostname)
	}
}

// takesMark reports whether m is a directory in which the service may create a file.
func takesMark(m mount) bool {
	if m.ReadOnly || m.Type != types.VolumeTypeBind {
		return !m.ReadOnly
	}
	info, err := os.Stat(m.Source)
	return !ofKernel(m.Source) && (err != nil || info.IsDir())
}

// mayWrite reports whether Docker would let a user create a file in a mount.
func mayWrite(uid int, m mount) bool {
	if !takesMark(m) || m.Type != types.VolumeTypeBind || uid == 0 {
		return takesMark(m)
	}
	var dir syscall.Stat_t
	return syscall.Stat(m.Source, &dir) == nil && (int(dir.Uid) == uid || dir.Mode&0o002 != 0)
}

// marks returns a mark for each mount in which s may write. Root drops its rights where it can.
func (r reading) marks(s service) (marks []standin.Mark) {
	uid, _ := ids(s)
	for _, m := range r.mounts(s) {
		if mayWrite(uid, m) {
			marks = append(marks, standin.Mark{Name: path.Join(m.Target, m.mark), Drop: mayWrite(standin.Dropped, m)})
		}
	}
	return marks
}

// created records the marks that a service has created.
func (d *deployment) created(f *faults, s service, a standin.Answer) {
	uid, _ := ids(s)
	for _, m := range d.mounts(s) {
		if err := a.Errors[path.Join(m.Target, m.mark)]; err != "" {
			f.add("%s", err)
		} else if mayWrite(uid, m) {
			d.stores[m.mark] = m.store
		}
	}
}

// contents returns the files that s must see, by their paths in the container.
func (r reading) contents(s service) map[string]string {
	all := map[string]string{}
	add := func(target, source string) {
		if content, err := os.ReadFile(source); err == nil && !ofKernel(source) {
			all[target] = strings.ToValidUTF8(string(content), "?")
		}
	}
	for _, m := range r.mounts(s) { // an inner mount follows the outer one
		maps.DeleteFunc(all, func(name, _ string) bool { return name == m.Target })
		if m.Type != types.VolumeTypeBind {
			continue
		}
		add(m.Target, m.Source)
		add(path.Join(m.Target, standIn), path.Join(m.Source, standIn))
		if entries, _ := os.ReadDir(m.Source); strings.HasPrefix(m.Source, r.WorkingDir) { // a file has none
			for _, e := range entries {
				add(path.Join(m.Target, e.Name()), path.Join(m.Source, e.Name()))
			}
		}
	}
	for target, f := range r.files(s) {
		if all[target] = f.Content; f.External {
			all[target] = externalValue(f)
		}
		add(target, cmp.Or(f.File, "/"))
	}
	return all
}

func externalValue(f file) string { return "the value of " + f.key }

// paths returns all that compareFiles needs to read.
func (r reading) paths(s service) []string {
	names := slices.Sorted(maps.Keys(r.contents(s)))
	for _, m := range r.mounts(s) {
		names = append(names, m.Target)
	}
	for _, tmpfs := range s.Tmpfs {
		target, _, _ := strings.Cut(tmpfs, ":")
		names = append(names, target)
	}
	return append(names, "/")
}

func (d *deployment) compareFiles(f *faults, s service, a standin.Answer) {
	for name, want := range d.contents(s) {
		if got := a.Paths[name].Content; got != want || a.Errors[name] != "" {
			f.add("%s holds %.80q, want %.80q %s", name, got, want, a.Errors[name])
		}
	}
	for _, m := range d.mounts(s) {
		if got := a.Paths[m.Target]; !got.Mounted || got.ReadOnly != m.ReadOnly {
			f.add("%s: mounted %v, read-only %v, want true and %v %s", m.Target, got.Mounted, got.ReadOnly, m.ReadOnly, a.Errors[m.Target])
		}
	}
	for _, tmpfs := range s.Tmpfs {
		if target, _, _ := strings.Cut(tmpfs, ":"); !a.Paths[target].Mounted {
			f.add("%s is not a tmpfs", target)
		}
	}
	if a.Paths["/"].ReadOnly != s.ReadOnly {
		f.add("the root is read-only: %v, want %v", !s.ReadOnly, s.ReadOnly)
	}
}

// checkInside compares the files and the network of each copy of a running service.
func (d *deployment) checkInside(s service) error {
	if d.once(s) {
		return nil
	}
	var f faults
	q, reach := standin.Question{Read: append(d.paths(s), standin.Checked)}, d.reach(s)
	q.Dial = slices.Sorted(maps.Keys(reach))
	shared := map[string]bool{} // the marks that s must see
	for _, m := range d.mounts(s) {
		for mark, store := range d.stores {
			if below, ok := strings.CutPrefix(store+"/", m.store+"/"); ok {
				shared[path.Join(m.Target, below, mark)] = true
			}
		}
	}
	q.Read = slices.AppendSeq(q.Read, maps.Keys(shared))
	for _, c := range d.apps[s.Name].Copies {
		a, err := d.ask(c.ID, q)
		if err != nil {
			return err
		}
		d.compareFiles(&f, s, a)
		for name := range shared {
			if a.Errors[name] != "" && !d.anonymous(s, name) {
				f.add("%s does not see %s, which is in the same volume", c.ID, name)
			}
		}
		for _, m := range d.mounts(s) {
			for _, name := range a.Paths[m.Target].Entries {
				if _, ours := d.stores[name]; ours && !shared[path.Join(m.Target, name)] {
					f.add("%s has %s of another volume", m.Target, name)
				}
			}
		}
		if check(s) != nil && a.Errors[standin.Checked] != "" {
			f.add("the health check %q has not run", check(s))
		}
		for address, want := range reach {
			if got := a.Apps[address]; !slices.Contains(want, got) {
				f.add("%s answers with %q, want one of %q %s", address, got, want, a.Errors[address])
			}
		}
	}
	return errors.Join(f...)
}

// anonymous reports whether a mark is in a volume of which each copy of s has its own.
func (d *deployment) anonymous(s service, mark string) bool {
	return len(d.apps[s.Name].Copies) > 1 && strings.HasPrefix(d.stores[path.Base(mark)], s.Name+":")
}

// appsAt returns the apps in the network namespace of s. Any of them may answer on a port.
func (d *deployment) appsAt(s service) (apps []string) {
	for _, other := range d.services() {
		if d.owner(other).Name == d.owner(s).Name || s.NetworkMode == "host" && other.NetworkMode == "host" {
			apps = append(apps, d.apps[other.Name].App)
		}
	}
	return apps
}

// reach returns the apps that may answer s at each address. "" stands for no answer.
func (d *deployment) reach(s service) map[string][]string {
	want := map[string][]string{}
	for _, to := range d.services() {
		at := func(host string) string { return "tcp " + net.JoinHostPort(host, strconv.Itoa(d.privatePort(to))) }
		switch names := d.names(s, to); {
		case d.once(to):
		case d.owner(to).Name == d.owner(s).Name, s.NetworkMode == "host" && to.NetworkMode == "host":
			want[at("127.0.0.1")] = d.appsAt(to)
			fallthrough
		case len(names) > 0:
			for _, name := range names {
				want[at(name)] = append(want[at(name)], d.appsAt(to)...)
			}
		case len(to.Networks) > 0 && d.owner(s).NetworkMode != "host":
			want[at(d.apps[to.Name].Copies[0].Addr)] = []string{""}
		}
	}
	return want
}

// checkPorts calls the ports of a service from the LAN and from the first host.
func (d *deployment) checkPorts(s service) error {
	var f faults
	host := d.hosts[0]
	call := func(from *rig.Host, protocol, addr, port string, open bool) {
		address := protocol + " " + net.JoinHostPort(addr, port)
		got, err := standin.Dialer(from.Dial).Call(address)
		if open && !slices.Contains(d.appsAt(s), got) {
			f.add("%s answers %s with %q: %v", address, from.Name, got, err)
		} else if !open && slices.Contains(d.appsAt(s), got) {
			f.add("%s is open to %s", address, from.Name)
		}
	}
	private := strconv.Itoa(d.privatePort(s))
	switch {
	case d.once(s):
		return nil
	case s.NetworkMode == "host":
		call(d.lan, "tcp", d.apps[s.Name].Copies[0].Addr, private, true)
		return errors.Join(f...)
	}
	open := map[string]bool{}
	for _, p := range s.Ports {
		first, _, _ := strings.Cut(p.Published, "-")
		switch ip := net.ParseIP(p.HostIP); {
		case d.internal(s): // Docker publishes nothing
		case first == "" || first == "0": // Docker chooses the port
			open[fmt.Sprint(p.Protocol, p.Target)] = true
		case ip == nil || ip.IsUnspecified():
			open[p.Protocol+first] = true
			for _, h := range d.hosts {
				runs := slices.ContainsFunc(d.apps[s.Name].Copies, func(c topology.CopyStatus) bool { return c.Host == h.Name })
				call(d.lan, p.Protocol, h.Addr, first, runs || p.Mode != "host")
			}
		case ip.IsLoopback() && ip.To4() != nil && p.Mode != "host":
			call(host, p.Protocol, p.HostIP, first, true)
		}
	}
	for _, p := range append(slices.Clip(s.Ports), types.ServicePortConfig{Protocol: "tcp", Published: private}) {
		for _, port := range []string{p.Published, strconv.Itoa(int(p.Target))} {
			if number, _ := strconv.Atoi(port); number > 0 && !open[p.Protocol+port] {
				call(d.lan, p.Protocol, host.Addr, port, false)
			}
		}
	}
	return errors.Join(f...)
}
