package load

import (
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/load/compose/model"
)

// Service is a service of a Compose project.
type Service struct {
	Set, Name string
	// Profiles are the active profiles plus those that turn the service on. It is empty if the service has no profiles.
	Profiles []string
}

// FindComposeService looks up SERVICE or PROJECT/SERVICE in the Compose project at path. The result has an empty Name if there is no
// such service. It does not contact the mesh.
func (l Loader) FindComposeService(path, serviceName string) (Service, error) {
	src, err := l.openProject(path, nil)
	if err != nil {
		return Service{}, err
	}
	s := Service{Set: src.set}

	all := slices.Concat(src.model.Root.Get("services").All(), src.model.Inactive)
	i := slices.IndexFunc(all, func(n *model.Node) bool { return n.Key == strings.TrimPrefix(serviceName, s.Set+"/") })
	if i < 0 {
		return s, nil
	}

	s.Name = all[i].Key
	for _, n := range all[i].Get("profiles").All() {
		s.Profiles = append(s.Profiles, n.Text)
	}
	if len(s.Profiles) > 0 {
		s.Profiles = slices.Concat(src.model.Profiles, s.Profiles)
	}
	return s, nil
}
