//go:build linux

package standin_test

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/ganglion-mesh/ganglion/integration/standin"
)

// reading derives what Docker would do from the reading of compose-go.
type reading struct{ *types.Project }

type service = types.ServiceConfig

// services returns the services that have copies, by name.
func (r reading) services() (all []service) {
	for _, name := range r.ServiceNames() {
		if s := r.Services[name]; s.GetScale() > 0 {
			all = append(all, s)
		}
	}
	return all
}

// The settings of each stand-in image.
const (
	imageDir     = "/app"
	imageCommand = "default"
	imagePath    = "/usr/local/bin:/usr/bin:/bin"
	namedID      = 1234 // of each user and group that a project names
)

func argv(s service) []string {
	if len(s.Entrypoint) == 1 && s.Entrypoint[0] == "" {
		s.Entrypoint = types.ShellCommand{}
	}
	switch {
	case s.Entrypoint != nil && len(s.Entrypoint)+len(s.Command) > 0:
		return slices.Concat([]string(s.Entrypoint), s.Command)
	case s.Entrypoint != nil:
		return []string{imageCommand}
	case len(s.Command) > 0:
		return append([]string{standin.Probe}, s.Command...)
	}
	return []string{standin.Probe, imageCommand}
}

// check returns the command of a health check, or nil.
func check(s service) []string {
	switch h := s.HealthCheck; {
	case h == nil || h.Disable || len(h.Test) < 2 || h.Test[0] == "NONE":
		return nil
	case h.Test[0] == "CMD-SHELL":
		return append([]string{"/bin/sh", "-c"}, h.Test[1:]...)
	default:
		return h.Test[1:]
	}
}

// ids returns the user and the group of a service.
func ids(s service) (uid, gid int) {
	id := func(name string) int {
		if number, err := strconv.Atoi(name); err == nil || name == "" || name == "root" {
			return number
		}
		return namedID
	}
	user, group, hasGroup := strings.Cut(s.User, ":")
	if !hasGroup && id(user) == namedID {
		group = user
	}
	return id(user), id(group)
}

// once reports whether another service waits for the end of s.
func (r reading) once(s service) bool {
	return slices.ContainsFunc(r.services(), func(other service) bool {
		return other.DependsOn[s.Name].Condition == types.ServiceConditionCompletedSuccessfully
	})
}

// imageOf names the stand-in image of a service. All builds have the same.
func imageOf(s service) string {
	if s.Build != nil {
		return ""
	}
	return s.Image
}

// privatePort is a port that the image of s exposes, and that the project does not publish.
func (r reading) privatePort(s service) int {
	return 27000 + slices.IndexFunc(r.services(), func(other service) bool { return imageOf(other) == imageOf(s) })
}

// mount is a volume of a service.
type mount struct {
	types.ServiceVolumeConfig
	store string // the place of its files: equal for mounts that share them
	mark  string // the file that the service creates in it
}

const markPrefix = ".mark-"

func (r reading) mounts(s service) []mount {
	byTarget := map[string]mount{}
	for _, from := range s.VolumesFrom {
		name, mode, _ := strings.Cut(from, ":")
		for _, m := range r.mounts(r.Services[name]) {
			m.ReadOnly = mode == "ro" || mode == "" && m.ReadOnly
			byTarget[m.Target] = m
		}
	}
	for _, v := range s.Volumes {
		m := mount{ServiceVolumeConfig: v, store: path.Clean(v.Source)}
		// Unlike Docker, ganglion mounts the scripts of a database read-only, so that all users can read them.
		if v.Type == types.VolumeTypeBind && strings.HasPrefix(v.Source, r.WorkingDir) && strings.Contains(v.Target, "initdb.d") {
			m.ReadOnly = true
		}
		switch {
		case v.Source == "":
			m.store = s.Name + ":" + v.Target
		case v.Volume != nil:
			m.store = path.Join(v.Source, v.Volume.Subpath)
		}
		byTarget[v.Target] = m
	}
	var all []mount
	for i, target := range slices.Sorted(maps.Keys(byTarget)) {
		m := byTarget[target]
		m.mark = fmt.Sprintf("%s%s-%s-%d", markPrefix, r.Name, s.Name, i)
		all = append(all, m)
	}
	return all
}

// file is a secret or a config of a service.
type file struct {
	types.FileObjectConfig
	key string
}

// files returns the secrets and the configs of s by their paths.
func (r reading) files(s service) map[string]file {
	all := map[string]file{}
	for _, ref := range s.Secrets {
		target := cmp.Or(ref.Target, ref.Source)
		if !path.IsAbs(target) {
			target = "/run/secrets/" + target
		}
		all[target] = file{types.FileObjectConfig(r.Secrets[ref.Source]), ref.Source}
	}
	for _, ref := range s.Configs {
		all[path.Join("/", cmp.Or(ref.Target, ref.Source))] = file{types.FileObjectConfig(r.Configs[ref.Source]), ref.Source}
	}
	return all
}

// owner returns the service whose network namespace s is in.
func (r reading) owner(s service) service {
	if name, ok := strings.CutPrefix(s.NetworkMode, types.ServicePrefix); ok {
		return r.owner(r.Services[name])
	}
	return s
}

// internal reports whether s is only in internal networks.
func (r reading) internal(s service) bool {
	for name := range s.Networks {
		if !r.Networks[name].Internal {
			return false
		}
	}
	return len(s.Networks) > 0
}

// names returns the names under which from reaches to. Without any, from must not reach it.
func (r reading) names(from, to service) (names []string) {
	for network, joined := range to.Networks {
		if _, common := r.owner(from).Networks[network]; !common {
			continue
		}
		names = append(names, to.Name, cmp.Or(to.ContainerName, to.Name))
		if joined != nil {
			names = append(names, joined.Aliases...)
		}
		for _, link := range from.Links {
			if alias, ok := strings.CutPrefix(link, to.Name+":"); ok {
				names = append(names, alias)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// needsDocker returns a word of the key by which the project needs Docker itself, or "".
func (r reading) needsDocker() string {
	for _, s := range r.services() {
		if slices.ContainsFunc(s.Volumes, func(v types.ServiceVolumeConfig) bool { return path.Base(v.Source) == "docker.sock" }) {
			return "docker.sock"
		}
		if s.UseAPISocket {
			return "use_api_socket"
		}
	}
	return ""
}
