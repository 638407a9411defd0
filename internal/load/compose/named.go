package compose

import "strings"

// NamedVolume is the mount of a named volume, with the name that Docker and podman have for it.
type NamedVolume struct {
	App, Path     string
	Name, Subpath string
}

func (p *project) namedVolumes() (list []NamedVolume) {
	for _, s := range p.services {
		for _, m := range s.mounts {
			if key, subpath, _ := strings.Cut(m.source, "/"); m.kind == kindVolume && key != "" {
				list = append(list, NamedVolume{s.app.Name, m.target, p.model.Root.Get("volumes", key, "name").String(), subpath})
			}
		}
	}
	return list
}
