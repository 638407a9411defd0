package load

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
)

// Release 0.2 gave the apps of a Compose project the plain names of its services, and recorded the project only with --set.
// Such an app cannot be told from an app that was declared in HCL. So a project gets an app only by the app's set, or by a
// flag of the user.

// conversionPlan says whether a Compose project is converted as older releases did, and which existing apps it takes over.
type conversionPlan struct {
	legacy  bool
	adopted []string // existing apps that the project takes over; so far they belong to no project
	note    string
}

// namesakes lists the deployed apps that have the earlier form and the name of one of a project's services.
type namesakes struct {
	owned   []string // in the project's set
	unowned []string // in no set
	// ambiguous is the part of unowned beside which a new project would abandon data, or run a program twice, if the app is
	// the project's own.
	ambiguous []string
}

// planConversion decides whether a project is converted in the current form or in that of earlier releases.
func (l Loader) planConversion(src *composeSource, mesh *DeployedState) (conversionPlan, error) {
	form, alreadyCurrent, hasEarlierApps := l.Project.Form, false, false
	for _, d := range mesh.Apps {
		hasEarlierApps = hasEarlierApps || hasEarlierForm(d.Spec)
		alreadyCurrent = alreadyCurrent || d.Set == src.set && d.Spec.Service != "" && src.model.Root.Get("services", d.Spec.Service) != nil
	}

	switch {
	case alreadyCurrent && form == FormEarlier:
		return conversionPlan{}, errors.New("it has the present form, and cannot go back; leave out --earlier")
	case alreadyCurrent:
		return conversionPlan{}, nil
	case mesh.Earlier && (form == FormNew || form == FormConvert):
		return conversionPlan{}, fmt.Errorf("--%s needs a later release than some voters run; upgrade their agents first (ganglion peers lists them)", form)
	}

	var found namesakes
	if hasEarlierApps {
		found = findNamesakes(src.set, src.convertAsOlderReleasesDid(), mesh)
	}
	return found.chooseForm(src.set, form, mesh.Earlier)
}

// hasEarlierForm reports whether release 0.2 could have made the app of a Compose service.
func hasEarlierForm(a intent.App) bool {
	return a.Service == "" && a.Run.Image != "" && a.Run.HostNetwork()
}

// findNamesakes compares the names of a project's apps, converted as release 0.2 did, with those of the mesh.
func findNamesakes(set string, projectApps []intent.App, mesh *DeployedState) (found namesakes) {
	for _, d := range mesh.Apps {
		i := slices.IndexFunc(projectApps, func(a intent.App) bool { return a.Name == d.Spec.Name })
		switch {
		case i < 0 || !hasEarlierForm(d.Spec):
		case d.Set == set:
			found.owned = append(found.owned, d.Spec.Name)
		case d.Set == "":
			found.unowned = append(found.unowned, d.Spec.Name)
			declared := projectApps[i].Run
			if imageBaseName(d.Spec.Run.Image) == imageBaseName(declared.Image) && (len(d.Spec.Volumes) > 0 || maps.Equal(d.Spec.Run.Env, declared.Env)) {
				found.ambiguous = append(found.ambiguous, d.Spec.Name)
			}
		}
	}
	return found
}

// chooseForm decides how to convert a project that has no app of the current form. Only userChoice adopts an app.
func (n namesakes) chooseForm(set string, userChoice Form, hasOldVoter bool) (conversionPlan, error) {
	switch {
	case userChoice == FormNew && len(n.owned) > 0:
		return conversionPlan{}, fmt.Errorf("it has the apps of an earlier release already (%s); name a new project with --project-name", limitedNameList(n.owned))
	case userChoice == FormNew, userChoice == FormConvert && len(n.owned) > 0:
		return conversionPlan{}, nil
	case userChoice == FormConvert && len(n.unowned) == 0:
		return conversionPlan{}, errors.New("no app of an earlier release has the name of one of its services; leave out --convert, or add the --set of those apps")
	case userChoice != "":
		p := conversionPlan{legacy: userChoice == FormEarlier, adopted: n.unowned}
		if len(n.unowned) > 0 {
			p.note = "these apps now belong to project " + set + ": " + limitedNameList(n.unowned)
		}
		return p, nil

	case hasOldVoter && len(n.owned) == 0 && len(n.unowned) > 0:
		return conversionPlan{},
			fmt.Errorf("the mesh has apps with the names of its services, which may be another project's: %s. If they are this project's, add --earlier. "+
				"To run it beside them, first upgrade the agents of all voters (ganglion peers lists them)", limitedNameList(n.unowned))
	case hasOldVoter:
		return conversionPlan{legacy: true, note: earlierMeshNote}, nil
	case len(n.owned) > 0:
		return conversionPlan{
			legacy: true,
			note:   "project " + set + " keeps the names, volumes and ports of an earlier release; apply --convert gives it its own network, files and secrets",
		}, nil
	case len(n.ambiguous) > 0:
		return conversionPlan{}, fmt.Errorf("the mesh has apps with the names and images of its services, and no record of their project: %s. "+
			"If they are this project's, add --earlier: it replaces them and runs on their data. If not, add --new: it makes a project beside them",
			limitedNameList(n.unowned))
	case len(n.unowned) > 0:
		return conversionPlan{note: "project " + set + " is new, and leaves these apps as they are: " + limitedNameList(n.unowned)}, nil
	}
	return conversionPlan{}, nil
}

const earlierMeshNote = "a voter is of an earlier release, so the apps have the names of their services, " +
	"and no files or secrets; after the upgrade, apply --convert changes that"

// imageBaseName returns the name of an image without its registry, path, tag and digest.
func imageBaseName(image string) string {
	name, _, _ := strings.Cut(image, "@")
	name, _, _ = strings.Cut(name[strings.LastIndex(name, "/")+1:], ":")
	return name
}

// limitedNameList joins at most ten names with commas, and counts the rest.
func limitedNameList(names []string) string {
	const most = 10
	if len(names) > most {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), len(names)-most)
	}
	return strings.Join(names, ", ")
}
