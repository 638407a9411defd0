// Package upgrade installs another release of ganglion on this host, and returns to the earlier
// one if the new agent does not come up.
//
// The agent only prepares an upgrade. A separate process, the upgrade guard, installs the package and watches the new agent.
// It runs a duplicate of the old binary in its own systemd unit. DESIGN.md has the steps.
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

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/packages/syspackage"
)

// Command is the argument that runs the program as the upgrade guard. The next argument is the directory of the upgrade.
const Command = "upgrade-guard"

// Paths on the host.
const (
	programPath = "/usr/bin/ganglion"
	agentUnit   = "ganglion.service"
	guardUnit   = "ganglion.upgrade.service"
	unitDir     = "/etc/systemd/system"
	wantsDir    = unitDir + "/multi-user.target.wants"
)

// Files in the directory of the upgrade. Only the record remains after the upgrade.
const (
	recordFile = "record.json"
	workDir    = "work"
	guardFile  = workDir + "/guard"
	earlierDir = workDir + "/earlier" // the files of the earlier package
)

// recordFormat is the format version of the upgrade's state file. It must stay compatible across releases, because the old
// release writes the file and the new one reads it.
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

// Over reports whether the upgrade has ended, as Done or Failed.
func (p Phase) Over() bool { return p == Done || p == Failed }

// Record is the state of a host's last upgrade. The zero value means that there has been no upgrade.
type Record struct {
	ID      uint64 `json:"id"` // identifies the upgrade; chosen by the caller of Host.BeginUpgrade
	Format  string `json:"format"`
	Version string `json:"version"` // the version of the new deb or rpm package
	From    string `json:"from"`    // the version of the earlier agent
	To      string `json:"to"`      // the version of the new agent
	Socket  string `json:"socket"`  // path of the agent's API socket
	Phase   Phase  `json:"phase"`
	// Answered says that the new agent has served its socket, and so may have changed stored data.
	Answered bool   `json:"answered,omitempty"`
	Reason   string `json:"reason,omitempty"` // why the upgrade failed, and which release runs now
}

// Host is the machine on which an upgrade runs.
type Host struct {
	Dir  string // the directory of the upgrade's files, below data_dir
	Root string // path of a writable view of the host's root file system; empty: /
	// Run runs a command on the host, and returns its output. If it is nil, the command is really executed.
	Run func(ctx context.Context, argv ...string) (string, error)
}

// InstalledPackageFormat returns the format (deb or rpm) of the package that the running program was installed from, or "".
func InstalledPackageFormat() string {
	if self, _ := os.Executable(); self != programPath {
		return ""
	}
	// Do not query dpkg or rpm, because the agent may start while they hold their lock. Look for files that the packages
	// install instead. Test for the rpm first, because it contains the deb's marker file too.
	for _, mark := range [][2]string{{syspackage.RPM, "/usr/lib/ganglion/ganglion.cil"}, {syspackage.Deb, "/usr/lib/ganglion/stop-copies"}} {
		if _, err := os.Stat(mark[1]); err == nil {
			return mark[0]
		}
	}
	return ""
}

// LastUpgrade returns the record of the last upgrade.
func (h Host) LastUpgrade() (r Record, err error) {
	err = durable.Read(h.upgradePath(recordFile), recordFormat, &r)
	return r, err
}

func (h Host) save(r Record) error {
	data, err := durable.Marshal(recordFormat, r)
	if err != nil {
		return err
	}
	return durable.Replace(h.upgradePath(recordFile), data, 0o600)
}

func (h Host) upgradePath(name string) string { return filepath.Join(h.Dir, name) }
func (h Host) hostPath(name string) string    { return filepath.Join("/", h.Root, name) }

func (h Host) packageFile(format string) string {
	return h.upgradePath(workDir + "/ganglion." + format)
}

// Request asks for an upgrade.
type Request struct {
	ID       uint64
	Format   string // format of the installed package: deb or rpm
	Package  *os.File
	Digest   string // expected digest of the package file, as sha256:HEX
	From, To string // the versions of the running agent and of the new one
	Self     string // the file of the running program
	Socket   string
}

// BeginUpgrade checks the package and starts the guard process, which installs it. Call it only once for each req.ID, and only
// while Host.LastUpgrade returns a different ID.
func (h Host) BeginUpgrade(ctx context.Context, req Request) error {
	if state, _ := h.run(ctx, "systemctl", "is-active", guardUnit); state == "active" || state == "activating" {
		return errors.New("an earlier upgrade is still under way: see journalctl -u " + guardUnit)
	}
	info, err := checkPackage(req)
	if err != nil {
		return fmt.Errorf("check the package: %w", err)
	}
	r := Record{ID: req.ID, Format: info.Format, Version: info.Version, From: req.From, To: req.To, Socket: req.Socket, Phase: Prepared}
	if err := h.stageAndStartUpgrade(ctx, req, r); err != nil {
		r.Phase, r.Reason = Failed, "prepare the upgrade: "+err.Error()+"; nothing was changed"
		return errors.Join(h.cleanUp(ctx), h.save(r))
	}
	return nil
}

func checkPackage(req Request) (syspackage.Info, error) {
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

// stageAndStartUpgrade stages the package and starts the systemd unit that installs it. The new state file is saved only after everything
// else is in place. If the host reboots before that, the unit finds no pending upgrade and only cleans up.
func (h Host) stageAndStartUpgrade(ctx context.Context, req Request, r Record) error {
	if err := os.RemoveAll(h.upgradePath(workDir)); err != nil {
		return err
	}
	if err := os.MkdirAll(h.upgradePath(workDir), 0o700); err != nil {
		return err
	}
	if err := writeFile(h.packageFile(r.Format), req.Package, 0o600); err != nil {
		return err
	}
	if err := copyFile(req.Self, h.upgradePath(guardFile)); err != nil {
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
	return h.ResumeUpgrade(ctx)
}

// ResumeUpgrade starts the systemd unit that carries out the upgrade, unless it is running. The agent calls it on finding an
// unfinished upgrade, in case it crashed just before starting that unit.
func (h Host) ResumeUpgrade(ctx context.Context) error {
	_, err := h.run(ctx, "systemctl", "start", "--no-block", guardUnit)
	return err
}

// unitTemplate is the systemd unit for the process that carries out an upgrade. It is not shipped in the package, because
// the upgrade could then replace or remove it. The unit is enabled, so that the upgrade continues after a reboot.
const unitTemplate = `[Unit]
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
	text := fmt.Sprintf(unitTemplate, h.upgradePath(guardFile), h.Dir)
	if err := writeFile(h.hostPath(unitDir+"/"+guardUnit), strings.NewReader(text), 0o644); err != nil {
		return err
	}
	if err := os.Symlink(unitDir+"/"+guardUnit, h.hostPath(wantsDir+"/"+guardUnit)); err != nil && !errors.Is(err, os.ErrExist) {
		return err
	}
	return durable.SyncDir(h.hostPath(wantsDir))
}

// cleanUp removes the guard's unit and all files of the upgrade except the record.
func (h Host) cleanUp(ctx context.Context) error {
	err := errors.Join(os.RemoveAll(h.hostPath(wantsDir+"/"+guardUnit)), os.RemoveAll(h.hostPath(unitDir+"/"+guardUnit)), os.RemoveAll(h.upgradePath(workDir)))
	_, _ = h.run(ctx, "systemctl", "daemon-reload") // a failure is harmless: any later daemon-reload has the same effect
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
