package units

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/lib/pathtree"
)

// directoryKinds describe the directories that systemd makes for a service, by their key.
var directoryKinds = map[string]struct{ parent, variable string }{
	"StateDirectory":         {"/var/lib", "STATE_DIRECTORY"},
	"CacheDirectory":         {"/var/cache", "CACHE_DIRECTORY"},
	"LogsDirectory":          {"/var/log", "LOGS_DIRECTORY"},
	"ConfigurationDirectory": {"/etc", "CONFIGURATION_DIRECTORY"},
	"RuntimeDirectory":       {"/run", ""}, // the agent sets its variable
}

// convertDirectories makes each state directory a volume. The other directories stay the host's.
func (s *service) convertDirectories(settings []setting) error {
	for _, st := range settings {
		kind, isDirectory := directoryKinds[st.key]
		if strings.HasPrefix(st.key, "ReadWrite") {
			s.dataPaths = append(s.dataPaths, st.value)
		}
		if !isDirectory || st.section != "Service" {
			continue
		}

		names, err := splitWords(st.value, true)
		for i := 0; i < len(names) && err == nil; i++ {
			if names[i], err = s.expand(names[i]); err == nil {
				name, _, _ := strings.Cut(names[i], ":") // the rest names a symbolic link
				s.addDirectory(setting{st.section, st.key, name}, path.Join(kind.parent, name), kind.variable)
			}
		}
		if err != nil {
			return fmt.Errorf("%s=: %w", st.key, err)
		}
	}
	return nil
}

func (s *service) addDirectory(st setting, dir, variable string) {
	if variable != "" {
		s.env[variable] = strings.TrimPrefix(s.env[variable]+":"+dir, ":")
	}

	switch {
	case st.key == "RuntimeDirectory":
		probe := intent.App{Name: s.app.Name, Run: intent.Run{Command: []string{"true"}, RuntimeDir: st.value}}
		if s.app.Run.RuntimeDir == "" && probe.Validate() == nil {
			s.app.Run.RuntimeDir = st.value
		} else {
			s.note(st, "an app has one directory directly in /run, and none of the system's; make this one in run.before, or by tmpfiles.d")
		}
	case st.key != "StateDirectory":
		s.note(st, "nothing makes "+dir+"; make it on each host, or declare a volume with that path")
	case s.volumeWith(dir) == "":
		for name, inner := range s.app.Volumes { // order does not matter
			if pathtree.Within(inner.Path, dir) {
				delete(s.app.Volumes, name)
			}
		}
		put(&s.app.Volumes, s.newVolumeName(dir), intent.Volume{Path: dir})
	}
}

// volumeWith returns the volume in which a path lies, or "".
func (s *service) volumeWith(p string) string {
	for name, v := range s.app.Volumes { // volumes do not lie in each other
		if pathtree.Within(p, v.Path) {
			return name
		}
	}
	return ""
}

func (s *service) newVolumeName(dir string) string {
	if _, taken := s.app.Volumes["data"]; !taken {
		return "data"
	}
	base := toName(strings.TrimPrefix(dir, "/var/lib/"))
	for name, n := base, 2; ; name, n = fmt.Sprintf("%s-%d", base, n), n+1 {
		if _, taken := s.app.Volumes[name]; !taken {
			return name
		}
	}
}

// dataPath finds a path at which programs keep data. Its second group is the directory of one program.
var dataPath = lazyregexp.New(`(?:^|[^\w.])((/(?:var/lib|srv)/[\w.@+-]+)(?:/[\w.@+-]+)*)`)

// shareVolumes gives services that use the same directory one volume. Otherwise all but one would work on files that the
// others do not see. It also notes the data that stays outside of volumes.
func (c *converter) shareVolumes() {
	for _, s := range c.services {
		var outside []string
		for _, m := range dataPath().FindAllStringSubmatch(strings.Join(s.dataPaths, " "), -1) {
			p, top := m[1], m[2]
			switch owner := c.ownerOf(p); {
			case owner != nil && owner != s:
				s.borrow(owner, owner.volumeWith(p))
			case s.volumeWith(p) == "" && !slices.Contains(outside, top):
				outside = append(outside, top)
				s.noteDataOutsideVolumes(top)
			}
		}
	}
}

// noteDataOutsideVolumes advises a volume for a directory. Its name must be free, and it cannot contain another volume.
func (s *service) noteDataOutsideVolumes(dir string) {
	for _, v := range s.app.Volumes { // order does not matter
		if pathtree.Within(v.Path, dir) {
			s.noteUnit("some files in %s stay on their host; to let them move with the app, set StateDirectory=%s, and convert again", dir, path.Base(dir))
			return
		}
	}
	s.noteUnit("the files in %s stay on their host; to let data move with the app, declare volume %q { path = %[1]q }", dir, toName(dir))
}

// ownerOf returns the service that keeps the volume with a path, or nil. It prefers the outermost volume, and then a service
// that always runs.
func (c *converter) ownerOf(p string) (owner *service) {
	var outermost string
	for _, s := range c.services {
		v, has := s.app.Volumes[s.volumeWith(p)]
		if has && v.From == "" && (owner == nil || len(v.Path) < len(outermost) || v.Path == outermost && owner.isJob() && !s.isJob()) {
			owner, outermost = s, v.Path
		}
	}
	return owner
}

// borrow makes the service mount a volume of another, in place of one that it has at that path.
func (s *service) borrow(owner *service, volume string) {
	lent := owner.app.Volumes[volume]
	for other, inner := range s.app.Volumes { // order does not matter
		if pathtree.Within(inner.Path, lent.Path) {
			delete(s.app.Volumes, other)
		}
	}

	lent.Shared = true
	owner.app.Volumes[volume] = lent
	put(&s.app.Volumes, s.newVolumeName(lent.Path), intent.Volume{Path: lent.Path, From: owner.app.Name + ":" + volume})
}
