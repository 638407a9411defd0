//go:build linux

package container

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/packages/image"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/secretfiles"
)

// Plan describes how to run one copy of an image, with all names and paths resolved. It is passed as JSON to the helper
// processes that start containers (keepers and launchers).
type Plan struct {
	Tree    string `json:"tree"`    // directory with the image's unpacked root file system
	Scratch string `json:"scratch"` // holds what the copy writes outside of its volumes
	Own     string `json:"own"`     // the copy's directory
	Binds   []Bind `json:"binds"`   // mounts of volumes, devices, tmpfs and the like, in the order of mounting

	AppBinds    []workload.Bind `json:"app_binds,omitempty"`    // the bind mounts that the app declares (workload.Spec.Binds)
	SecretLinks []string        `json:"secret_links,omitempty"` // the secret files that get a symlink in /run/secrets

	Argv     []string          `json:"argv"`
	Dir      string            `json:"dir"`
	User     image.User        `json:"user"`
	Rights   Rights            `json:"rights"`
	Settings workload.Settings `json:"settings,omitzero"`
	Names    ResolverSettings  `json:"names,omitzero"`
	Ulimits  map[string]string `json:"ulimits,omitempty"`

	OwnNet bool   `json:"own_net,omitempty"` // the copy does not use the host's network
	Net    string `json:"net,omitempty"`     // the path at which the copy's network namespace is mounted

	// OneOff is set for a one-off command. Such a command shares the directory of a copy that may be running, so it must not
	// change the owners of the files there.
	OneOff bool `json:"one_off,omitempty"`
	// Volatile is set if the scratch files need not survive a power cut: they last for one run, or the copy can write none.
	Volatile bool `json:"volatile,omitempty"`

	Isolation

	clean bool              // delete the scratch directory before the start (workload.Container.Clean)
	env   map[string]string // the image's variables, overridden by the app's
}

// Bind is a file or directory of the host that a copy sees.
type Bind struct {
	Source string `json:"source"` // host path, absolute or relative to the copy's directory; for a tmpfs, its options
	Path   string `json:"path"`
	Kind   string `json:"kind"`
}

// The kinds of a Bind.
const (
	bindState  = "state"
	bindVolume = "volume"
	bindHost   = "host"   // a path of the host, mounted read-only
	bindDevice = "device" // a device of the host; the copy cannot change its owner or mode

	bindTmpfs     = "tmpfs"
	bindExecTmpfs = "tmpfs-exec"
)

// runSecrets is where images look for secrets.
const runSecrets = "/run/secrets"

// imageUmask is the default umask in a container, which images expect.
const imageUmask = "0022"

// CopyDirs are the directories of a copy on its host.
type CopyDirs struct {
	Own     string // the copy's own directory
	State   string // the copy's STATE_DIR, a subdirectory of its own directory
	Secrets string // directory with the copy's secret files; empty if it has none
}

// NewPlan returns the plan of a spec with a Container. It changes nothing on the host.
func (h *Host) NewPlan(spec workload.Spec, dirs CopyDirs) (*Plan, error) {
	p, err := h.buildContainerPlan(spec, dirs)
	if err != nil {
		return nil, WrapStartError(spec.ID, err)
	}
	return p, nil
}

func (h *Host) buildContainerPlan(spec workload.Spec, dirs CopyDirs) (*Plan, error) {
	if err := Available(); err != nil {
		return nil, err
	}
	unpacked, user, err := readImage(spec)
	if err != nil {
		return nil, err
	}

	c := spec.Container
	p := &Plan{
		Tree: filepath.Join(spec.Package, image.RootDir), Scratch: h.scratch.Dir(spec.ID), Own: dirs.Own,
		Argv: unpacked.Config.Argv(spec.Command, c.Args), Dir: unpacked.Config.Dir(spec.Dir), User: user, Settings: spec.Settings,
		env: map[string]string{"HOME": user.Home}, clean: c.Clean, OneOff: spec.ID.IsOneOff() && !spec.ID.IsRestoreTest(),
		Volatile: c.Volatile || c.ReadOnly,
	}
	if c.Hostname != "" {
		p.env["HOSTNAME"] = c.Hostname
	}
	p.OwnNet, p.Net = c.OwnNetwork(), c.Net.Namespace

	if len(p.Argv) == 0 {
		return nil, image.ErrNoCommand
	}
	if workload.HasSecretPlaceholder(p.Argv[0]) {
		return nil, errors.New("the image has no entrypoint, so its first argument is the program, whose name cannot be secret; set run.command")
	}

	groups, err := unpacked.Accounts.Groups(c.Groups)
	if err != nil {
		return nil, err
	}
	p.User.Groups, p.Ulimits = append(p.User.Groups, groups...), c.Ulimits
	maps.Copy(p.env, unpacked.Config.Environ())
	delete(p.env, "STATE_DIR") // the app may override the agent's STATE_DIR, but the image may not
	maps.Copy(p.env, spec.Env)
	p.Settings.Umask = cmp.Or(p.Settings.Umask, imageUmask)

	if p.Isolation, err = isolationOf(spec, user, p.Argv[0]); err != nil {
		return nil, err
	}
	if p.Rights, err = rightsOf(spec, user); err != nil {
		return nil, err
	}

	err = errors.Join(p.addDevices(c.Devices), p.addDirectoryMounts(spec, dirs), p.addAppBinds(spec))
	if p.Names = resolverSettingsOf(spec, h.boot); !p.Names.Own || p.Names.Hostname == "" {
		p.Binds = append(p.Binds, Bind{filepath.Join(h.dir, namesDir), namesInside, bindHost})
	}
	return p, err
}

func readImage(spec workload.Spec) (unpacked image.Unpacked, user image.User, err error) {
	b, err := os.ReadFile(filepath.Join(spec.Package, image.AboutFile))
	if err == nil {
		err = json.Unmarshal(b, &unpacked)
	}
	if err != nil {
		return unpacked, user, fmt.Errorf("read the unpacked image: %w", err)
	}
	user, err = unpacked.Accounts.Lookup(cmp.Or(spec.User, unpacked.Config.User))
	return unpacked, user, err
}

// Owner returns the uid and gid that a spec with a Container runs as. That user owns the copy's secrets.
func Owner(spec workload.Spec) (uid, gid int, err error) {
	_, user, err := readImage(spec)
	if err != nil {
		return 0, 0, WrapStartError(spec.ID, err)
	}
	return int(user.UID), int(user.GID), nil
}

// WithEnv returns spec with the image's environment variables added to the app's.
func (p *Plan) WithEnv(spec workload.Spec) workload.Spec {
	spec.Env = p.env
	return spec
}

// addDirectoryMounts adds binds for the volumes and each tmpfs, outer ones first. It then adds STATE_DIR and the secrets,
// which have the same paths as on the host.
func (p *Plan) addDirectoryMounts(spec workload.Spec, copyDirs CopyDirs) error {
	var dirs []Bind
	if p.Rights.Privileged && p.ShmSize > 0 { // otherwise a privileged copy shares the host's /dev/shm
		dirs = append(dirs, p.shmBind())
	}
	for _, t := range spec.Container.Tmpfs {
		dirs = append(dirs, tmpfsBind(t))
	}
	for _, v := range spec.Volumes {
		top, _, _ := strings.Cut(strings.TrimPrefix(v.Path, "/"), "/")
		if !filepath.IsAbs(v.Path) || filepath.Clean(v.Path) != v.Path ||
			slices.Contains([]string{"", "dev", "proc", "sys"}, top) || syntax.CheckName(v.Name) != nil {
			return fmt.Errorf("volume %s at %s: the path must be absolute and clean, and outside of /dev, /proc and /sys", v.Name, v.Path)
		}
		dirs = append(dirs, Bind{filepath.Join(workload.VolumesDir, v.Name), v.Path, bindVolume})
	}
	slices.SortStableFunc(dirs, func(a, b Bind) int { return strings.Compare(a.Path, b.Path) })
	p.Binds = append(append(p.Binds, dirs...), Bind{filepath.Base(copyDirs.State), copyDirs.State, bindState})

	if copyDirs.Secrets == "" {
		return nil
	}
	source := copyDirs.Secrets
	if p.OwnNet {
		worldReadableDir := secretfiles.WorldReadableDirPath(copyDirs.Secrets)
		p.addRunSecrets(spec, worldReadableDir, copyDirs.Secrets)
		// A container that starts as root may switch to another user. So mount the secrets from the directory in which they
		// are world-readable.
		if p.User.UID == 0 {
			source = worldReadableDir
		}
	}
	p.Binds = append(p.Binds, Bind{source, copyDirs.Secrets, bindHost})
	return nil
}

// shmBind returns the Bind of /dev/shm.
func (p *Plan) shmBind() Bind {
	return tmpfsBind(intent.Tmpfs{Path: "/dev/shm", Size: intent.Bytes(p.ShmSize)})
}

// addDevices adds the devices, and puts the user into the groups that own them on the host.
func (p *Plan) addDevices(devices []string) error {
	for _, device := range devices {
		source, path := syntax.SplitDevice(device)
		groups, err := deviceGroups(source)
		if errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("this host has no device %s; connect it or load its module, or use place.require to choose hosts that have it", source)
		}
		if err != nil {
			return err
		}
		p.User.Groups = append(p.User.Groups, groups...)
		if source != path || !p.Rights.Privileged {
			p.Binds = append(p.Binds, Bind{source, path, bindDevice})
		}
	}
	return nil
}
