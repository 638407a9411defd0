package load

import (
	"maps"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
)

// Earlier releases gave the apps of a Compose project the plain names of its services, and recorded
// no project. This file decides whether apps of the mesh are those of a project.

// likeness is the result of recognize.
type likeness int

const (
	otherProject likeness = iota
	undecided
	sameProject
)

// edit is how much a declared app differs from the present app of the same name.
type edit int

const (
	editNone  edit = iota // at most the tag of the image, and a few more variables
	editSmall             // most variables agree
	editLarge
	editImage // another program
)

// recognize compares a project in the form of earlier releases with the apps that such a release
// may have deployed for it. A wrong sameProject would run one project on the data of another, so
// doubt gives undecided.
func recognize(project, present []intent.App) likeness {
	var count [editImage + 1]int
	var keptData, editedData, otherData bool // of apps with volumes
	for _, a := range project {
		i := slices.IndexFunc(present, func(p intent.App) bool { return p.Name == a.Name })
		if i < 0 {
			continue
		}
		e := editOf(present[i], a)
		if count[e]++; len(present[i].Volumes) > 0 {
			keptData, editedData, otherData = keptData || e == editNone, editedData || e == editSmall, otherData || e == editLarge
		}
	}
	matched := count[editNone] + count[editSmall] + count[editLarge]
	added := len(project) - matched - count[editImage]
	linked, missing := leftOut(project, present)
	switch {
	case matched == 0:
		return otherProject
	case !keptData && (2*matched < len(project) || count[editImage] >= matched):
		return otherProject
	case count[editNone] == 0 && added > 0 && linked > 0:
		return otherProject // both have an app of their own around a service of the same name
	case 2*matched < len(project), count[editImage] > 0, otherData, editedData && count[editNone] == 0:
		return undecided
	case count[editLarge] > count[editNone]+count[editSmall]:
		return undecided
	case added > 0 && (linked > 0 && matched < added+linked || matched == 1 && missing > 0):
		return undecided
	}
	return sameProject
}

// leftOut counts the present apps with an image that the project lacks, and those of them that
// depend on an app of the project or the reverse.
func leftOut(project, present []intent.App) (linked, all int) {
	inProject := func(name string) bool {
		return slices.ContainsFunc(project, func(a intent.App) bool { return a.Name == name })
	}
	needed := map[string]bool{}
	for _, p := range present {
		for _, name := range needs(p) {
			needed[name] = needed[name] || inProject(p.Name)
		}
	}
	for _, p := range present {
		if p.Run.Image == "" || inProject(p.Name) {
			continue
		}
		if all++; needed[p.Name] || slices.ContainsFunc(needs(p), inProject) {
			linked++
		}
	}
	return linked, all
}

func needs(a intent.App) []string {
	names := slices.Clone(a.After)
	for _, ref := range a.References() {
		names = append(names, ref.App)
	}
	return names
}

// editOf compares two apps. The present one also has the volumes that its image declares.
func editOf(present, next intent.App) edit {
	was, is := repository(present.Run.Image), repository(next.Run.Image)
	if was == "" || was[strings.LastIndex(was, "/")+1:] != is[strings.LastIndex(is, "/")+1:] {
		return editImage
	}
	for name, v := range next.Volumes {
		for other, p := range present.Volumes {
			if v.Path == p.Path && name != other {
				return editLarge
			}
		}
	}
	var agree, added, changed int
	all := map[string]string{}
	maps.Copy(all, present.Run.Env)
	maps.Copy(all, next.Run.Env)
	for name := range all {
		before, had := present.Run.Env[name]
		switch after, has := next.Run.Env[name]; {
		case had && has && before == after:
			agree++
		case len(present.Volumes) > 0 && namesData(name):
			return editLarge
		case had:
			changed++
		default:
			added++
		}
	}
	if was != is {
		changed++
	}
	if !slices.Equal(slices.Concat(present.Run.Command, present.Run.Args), slices.Concat(next.Run.Command, next.Run.Args)) {
		changed++
	}
	switch {
	case changed == 0 && added <= agree:
		return editNone
	case changed <= agree:
		return editSmall
	}
	return editLarge
}

// namesData reports whether a variable is likely to differ between two instances of a program with
// data, and to stay the same in one.
func namesData(variable string) bool {
	return slices.ContainsFunc(strings.Split(strings.ToUpper(variable), "_"), func(word string) bool {
		return slices.Contains([]string{"DB", "DATABASE", "USER", "USERNAME", "NAME", "KEY", "SECRET"}, word) || strings.Contains(word, "PASS")
	})
}

// repository returns the name of an image without its tag, its digest and the default registry.
func repository(image string) string {
	name, _, _ := strings.Cut(image, "@")
	if i := strings.LastIndex(name, ":"); i > strings.LastIndex(name, "/") {
		name = name[:i]
	}
	return strings.TrimPrefix(strings.TrimPrefix(name, "docker.io/"), "library/")
}
