package load

import (
	"maps"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
)

// Earlier releases gave the apps of a Compose project the plain names of its services, and recorded no project. This file
// decides whether such apps in the mesh belong to a given project.

// projectMatch says whether deployed apps belong to a Compose project. It is the result of matchProject.
type projectMatch int

const (
	otherProject projectMatch = iota
	undecided
	sameProject
)

// appDifference rates how much a declared app differs from the deployed app of the same name.
type appDifference int

const (
	diffNone  appDifference = iota // the same, except perhaps for the image tag and a few new environment variables
	diffSmall                      // most environment variables agree
	diffLarge
	diffImage // the images have different names, such as mysql and postgres
)

// matchProject guesses whether apps deployed by an older release, which recorded no project, belong to a Compose project.
// The project's apps must be converted as that release did. A false match would run one project on another's data, so a
// doubtful case is reported as undecided.
func matchProject(projectApps, deployed []intent.App) projectMatch {
	var count [diffImage + 1]int
	var keptData, editedData, otherData bool // which differences were seen among apps with volumes
	for _, a := range projectApps {
		i := slices.IndexFunc(deployed, func(p intent.App) bool { return p.Name == a.Name })
		if i < 0 {
			continue
		}
		e := classifyAppDifference(deployed[i], a)
		if count[e]++; len(deployed[i].Volumes) > 0 {
			keptData, editedData, otherData = keptData || e == diffNone, editedData || e == diffSmall, otherData || e == diffLarge
		}
	}

	matched := count[diffNone] + count[diffSmall] + count[diffLarge]
	added := len(projectApps) - matched - count[diffImage]
	linked, missing := countAppsOutsideProject(projectApps, deployed)
	switch {
	case matched == 0:
		return otherProject
	case !keptData && (2*matched < len(projectApps) || count[diffImage] >= matched):
		return otherProject
	case count[diffNone] == 0 && added > 0 && linked > 0:
		return otherProject // two different projects that each have a service of the same name, such as db
	case 2*matched < len(projectApps), count[diffImage] > 0, otherData, editedData && count[diffNone] == 0:
		return undecided
	case count[diffLarge] > count[diffNone]+count[diffSmall]:
		return undecided
	case added > 0 && (linked > 0 && matched < added+linked || matched == 1 && missing > 0):
		return undecided
	}
	return sameProject
}

// countAppsOutsideProject counts the deployed container apps that are not in the project. It also counts how many of them
// are linked to the project by a dependency, in either direction.
func countAppsOutsideProject(projectApps, deployed []intent.App) (linked, total int) {
	inProject := func(name string) bool {
		return slices.ContainsFunc(projectApps, func(a intent.App) bool { return a.Name == name })
	}

	needed := map[string]bool{}
	for _, p := range deployed {
		for _, name := range dependenciesOf(p) {
			needed[name] = needed[name] || inProject(p.Name)
		}
	}

	for _, p := range deployed {
		if p.Run.Image == "" || inProject(p.Name) {
			continue
		}
		if total++; needed[p.Name] || slices.ContainsFunc(dependenciesOf(p), inProject) {
			linked++
		}
	}
	return linked, total
}

func dependenciesOf(a intent.App) []string {
	names := slices.Clone(a.After)
	for _, ref := range a.References() {
		names = append(names, ref.App)
	}
	return names
}

// classifyAppDifference rates how much an app's new declaration differs from the deployed app. Unlike the declaration, the
// deployed app includes the volumes that its image declares.
func classifyAppDifference(deployed, declared intent.App) appDifference {
	oldRepo, newRepo := imageRepository(deployed.Run.Image), imageRepository(declared.Run.Image)
	if oldRepo == "" || oldRepo[strings.LastIndex(oldRepo, "/")+1:] != newRepo[strings.LastIndex(newRepo, "/")+1:] {
		return diffImage
	}

	for name, v := range declared.Volumes {
		for other, p := range deployed.Volumes {
			if v.Path == p.Path && name != other {
				return diffLarge
			}
		}
	}

	var agree, added, changed int
	all := map[string]string{}
	maps.Copy(all, deployed.Run.Env)
	maps.Copy(all, declared.Run.Env)
	for name := range all {
		before, had := deployed.Run.Env[name]
		switch after, has := declared.Run.Env[name]; {
		case had && has && before == after:
			agree++
		case len(deployed.Volumes) > 0 && looksLikeDatabaseVariable(name):
			return diffLarge
		case had:
			changed++
		default:
			added++
		}
	}

	if oldRepo != newRepo {
		changed++
	}
	if !slices.Equal(slices.Concat(deployed.Run.Command, deployed.Run.Args), slices.Concat(declared.Run.Command, declared.Run.Args)) {
		changed++
	}

	switch {
	case changed == 0 && added <= agree:
		return diffNone
	case changed <= agree:
		return diffSmall
	}
	return diffLarge
}

// looksLikeDatabaseVariable reports whether the name of an environment variable suggests a database name, user or password. Such a
// value tends to differ between two installations of a program, and to stay the same in one.
func looksLikeDatabaseVariable(variable string) bool {
	return slices.ContainsFunc(strings.Split(strings.ToUpper(variable), "_"), func(word string) bool {
		return slices.Contains([]string{"DB", "DATABASE", "USER", "USERNAME", "NAME", "KEY", "SECRET"}, word) || strings.Contains(word, "PASS")
	})
}

// imageRepository returns the name of an image without its tag, its digest and the default registry.
func imageRepository(image string) string {
	name, _, _ := strings.Cut(image, "@")
	if i := strings.LastIndex(name, ":"); i > strings.LastIndex(name, "/") {
		name = name[:i]
	}
	return strings.TrimPrefix(strings.TrimPrefix(name, "docker.io/"), "library/")
}
