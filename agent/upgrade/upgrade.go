// Package upgrade installs another release of ganglion on this host, and returns to the earlier
// one if the new agent does not come up.
//
// The agent only prepares an upgrade. A guard carries it out: a copy of the agent's own program,
// in a unit of its own. DESIGN.md has the steps.
package upgrade

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"runtime"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/durable"
	"github.com/ganglion-mesh/ganglion/workload/syspackage"
)

// Command is the argument that makes the program a guard. The directory of the upgrade follows it.
const Command = "upgrade-guard"

// Paths on the host.
const (
	program   = "/usr/bin/ganglion"
	agentUnit = "ganglion.service"
	guardUnit = "ganglion.upgrade.service"
	unitDir   = "/etc/systemd/system"
	wantsDir  = unitDir + "/multi-user.target.wants"
)

// Files in the directory of the upgrade. Only the record outlasts it.
const (
	recordFile = "record.json"
	workDir    = "work"
	guardFile  = workDir + "/guard"
	earlierDir = workDir + "/earlier" // the files of the earlier package
)

// recordFormat must stay readable for earlier releases: their guards write what later agents read.
const recordFormat = 1

// Phase is how far an upgrade has come.
type Phase string

// The phases. Each is saved before its work begins.
const (
	Prepared   Phase = "prepared" // nothing is changed yet
	Installing Phase = "installing"
	Returning  Phase = "returning"
	Done       Phase = "done"
	Failed     Phase = "failed"
)

// Over reports whether the phase is an outcome.
func (p Phase) Over() bool { return p == Done || p == Failed }

// Record is the state of the last upgrade of a host. The zero value is none.
type Record struct {
	ID      uint64 `json:"id"` // chosen by the caller of Begin
	Format  string `json:"format"`
	Version string `json:"version"` // of the new package
	From    string `json:"from"`    // the version of the earlier agent
	To      string `json:"to"`      // that of the new one
	Socket  string `json:"socket"`  // of the agent
	Phase   Phase  `json:"phase"`
	// Answered says that the new agent has served its socket, so it may have changed stored data.
	Answered bool   `json:"answered,omitempty"`
	Reason   string `json:"reason,omitempty"` // why it failed, and what runs now
}

// Host is the machine on which an upgrade runs.
type Host struct {
	Dir  string // of the upgrade, below data_dir
	Root string // the directory below which the host's / can be written; empty: /
	// Run runs a command of the host, and returns its output. Nil: for real.
	Run func(ctx context.Context, argv ...string) (string, error)
}

// Installed returns the format of the package that the running program belongs to, or "".
func Installed() string {
	if self, _ := os.Executable(); self != program {
		return ""
	}
	// The package managers are not asked: the agent starts while they hold their locks.
	// Both packages have the second file, and only the rpm has the first.
	for _, mark := range [][2]string{{syspackage.RPM, "/usr/lib/ganglion/ganglion.cil"}, {syspackage.Deb, "/usr/lib/ganglion/stop-copies"}} {
		if _, err := os.Stat(mark[1]); err == nil {
			return mark[0]
		}
	}
	return ""
}

// Last returns the record of the last upgrade.
func (h Host) Last() (r Record, err error) {
	err = durable.Read(h.own(recordFile), recordFormat, &r)
	return r, err
}

func (h Host) save(r Record) error {
	data, err := durable.Marshal(recordFormat, r)
	if err != nil {
		return err
	}
	return durable.Replace(h.own(recordFile), data, 0o600)
}

func (h Host) own(name string) string  { return filepath.Join(h.Dir, name) }
func (h Host) path(name string) string { return filepath.Join("/", h.Root, name) }

func (h Host) packageFile(format string) string { return h.own(workDir + "/ganglion." + format) }

// Request asks for an upgrade.
type Request struct {
	ID       uint64
	Format   string // of the installed package
	Package  *os.File
	Digest   string // of Package, as sha256:HEX
	From, To string // the versions of the running agent and of the new one
	Self     string // the file of the running program
	Socket   string
}

// Begin checks the package and starts the guard. It changes nothing of the installation itself.
// Call it once for an ID, while Last has another.
func (h Host) Begin(ctx context.Context, req Request) error {
	if state, _ := h.run(ctx, "systemctl", "is-active", guardUnit); state == "active" || state == "activating" {
		return errors.New("an earlier upgrade is still under way: see journalctl -u " + guardUnit)
	}
	info, err := check(req)
	if err != nil {
		return fmt.Errorf("check the package: %w", err)
	}
	r := Record{ID: req.ID, Format: info.Format, Version: info.Version, From: req.From, To: req.To, Socket: req.Socket, Phase: Prepared}
	if err := h.prepare(ctx, req, r); err != nil {
		r.Phase, r.Reason = Failed, "prepare the upgrade: "+err.Error()+"; nothing was changed"
		return errors.Join(h.tidy(ctx), h.save(r))
	}
	return nil
}

func check(req Request) (syspackage.Info, error) {
	sum := sha256.New()
	size, err := io.Copy(sum, io.NewSectionReader(req.Package, 0, math.MaxInt64))
	if err != nil {
		return syspackage.Info{}, err
	}
	if fmt.Sprintf("sha256:%x", sum.Sum(nil)) != req.Digest {
		return syspackage.Info{}, errors.New("its copy on this host is damaged: run ganglion artifact prune, and upgrade again")
	}
	info, err := syspackage.Read(req.Package, size)
	if err == nil && (info.Format != req.Format || info.Arch != runtime.GOARCH) {
		err = fmt.Errorf("it is the %s for %s, and this host needs the %s for %s", info.Format, info.Arch, req.Format, runtime.GOARCH)
	}
	return info, err
}

// prepare saves the record after all else is in place. A guard that finds an earlier record only tidies.
func (h Host) prepare(ctx context.Context, req Request, r Record) error {
	if err := os.RemoveAll(h.own(workDir)); err != nil {
		return err
	}
	if err := os.MkdirAll(h.own(workDir), 0o700); err != nil {
		return err
	}
	if err := writeFile(h.packageFile(r.Format), req.Package, 0o600); err != nil {
		return err
	}
	if err := copyFile(req.Self, h.own(guardFile)); err != nil {
		return err
	}
	if err := h.addUnit(); err != nil {
		return err
	}
	if _, err := h.run(ctx, "systemctl", "daemon-reload"); err != nil {
		return err
	}
	if err := h.save(r); err != nil {
		return err
	}
	return h.Resume(ctx)
}

// Resume starts the guard unless it runs. An agent calls it when it finds an upgrade without an
// outcome, because its predecessor may have ended between the record and the start.
func (h Host) Resume(ctx context.Context) error {
	_, err := h.run(ctx, "systemctl", "start", "--no-block", guardUnit)
	return err
}

// unit is not part of the package, which could replace or remove it. It is enabled, so that a
// boot continues the upgrade.
const unit = `[Unit]
Description=upgrade of ganglion, and the way back
ConditionPathExists=%[1]s
RequiresMountsFor="%[2]s"
After=network-online.target

[Service]
ExecStart="%[1]s" ` + Command + ` "%[2]s"
Restart=on-failure
RestartSec=5s
OOMScoreAdjust=-900
`

func (h Host) addUnit() error {
	if strings.ContainsAny(h.Dir, "\"\\%$\n") {
		return fmt.Errorf("a unit of systemd cannot name %q: choose another data_dir", h.Dir)
	}
	text := fmt.Sprintf(unit, h.own(guardFile), h.Dir)
	if err := writeFile(h.path(unitDir+"/"+guardUnit), strings.NewReader(text), 0o644); err != nil {
		return err
	}
	if err := os.Symlink(unitDir+"/"+guardUnit, h.path(wantsDir+"/"+guardUnit)); err != nil && !errors.Is(err, os.ErrExist) {
		return err
	}
	return durable.SyncDir(h.path(wantsDir))
}

// tidy removes all but the record.
func (h Host) tidy(ctx context.Context) error {
	err := errors.Join(os.RemoveAll(h.path(wantsDir+"/"+guardUnit)), os.RemoveAll(h.path(unitDir+"/"+guardUnit)), os.RemoveAll(h.own(workDir)))
	_, _ = h.run(ctx, "systemctl", "daemon-reload") // any later reload does as well
	return err
}

func copyFile(from, to string) error {
	f, err := os.Open(from)
	if err != nil {
		return err
	}
	defer f.Close()
	stat, err := f.Stat()
	if err != nil {
		return err
	}
	return writeFile(to, f, stat.Mode().Perm())
}

// writeFile replaces a file by one rename, so it can replace a running program. The file is on
// disk when it returns.
func writeFile(path string, content io.Reader, mode os.FileMode) error {
	next := path + ".ganglion-new"
	f, err := os.OpenFile(next, os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, content)
	if err = errors.Join(err, f.Chmod(mode), f.Sync(), f.Close()); err == nil {
		err = os.Rename(next, path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(next))
	}
	return durable.SyncDir(filepath.Dir(path))
}
