package load

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/load/compose"
)

// Release 0.2 gave the apps of a Compose project the plain names of its services, and recorded the project only with --set.
// Such an app cannot be told from an app that was declared in HCL. So a project gets an app without a set only by --convert.

// namesakes lists the deployed apps that have the form of release 0.2 and the name of a service that has no other app.
type namesakes struct {
	owned    []string // in the project's set
	unowned  []string // in no set
	withData []string // the part of unowned that has volumes
	hasApps  bool     // the project's set has an app of one of its services, in either form
}

// appsToAdopt returns the apps without a set that join the project. Without ProjectOptions.Convert, it refuses a project that
// has the form of release 0.2, or that would start with empty volumes beside an app that may hold its data.
func (l Loader) appsToAdopt(src *composeSource, deployed []compose.DeployedApp) ([]string, error) {
	n := findNamesakes(src, deployed)
	switch convert := l.Project.Convert; {
	case convert && len(n.unowned) > 0:
		l.Note("these apps now belong to project " + src.set + ": " + limitedNameList(n.unowned))
		return n.unowned, nil
	case convert && !n.hasApps:
		return nil, errors.New("no app in the form of release 0.2 has the name of one of its services; leave out --convert, or add the --set of those apps")
	case convert:
	case len(n.owned) > 0:
		return nil, fmt.Errorf("these apps have the form of release 0.2, and run on unchanged until you convert them: %s. "+
			"They keep their names and volumes, and restart once: %s", limitedNameList(n.owned), l.convertCommand(src))
	case len(n.withData) > 0:
		return nil, fmt.Errorf("these apps have volumes, the names of its services, and no set: %s. If release 0.2 made them of this project, run: %s\n"+
			"If not, give each a set, which restarts nothing: ganglion show %s | ganglion apply --set OTHER -",
			limitedNameList(n.withData), l.convertCommand(src), n.withData[0])
	case len(n.unowned) > 0 && !n.hasApps:
		l.Note("project " + src.set + " is new, and leaves these apps as they are: " + limitedNameList(n.unowned))
	}
	return nil, nil
}

func findNamesakes(src *composeSource, deployed []compose.DeployedApp) (found namesakes) {
	byName, converted := map[string]compose.DeployedApp{}, map[string]bool{}
	for _, d := range deployed {
		byName[d.Spec.Name] = d
		if d.Set == src.set && d.Spec.Service != "" {
			converted[d.Spec.Service] = true
		}
	}

	services := src.model.Root.Get("services").All()
	plainNames := compose.PlainAppNames(services)
	for _, s := range services {
		if d := byName[plainNames[s.Key]]; !converted[s.Key] && d.Set == src.set && hasEarlierForm(d.Spec) {
			found.owned = append(found.owned, d.Spec.Name)
		}
		found.hasApps = found.hasApps || converted[s.Key] || len(found.owned) > 0
	}

	for _, s := range services {
		// The apps of a project join its set together. Only a service whose profile was off can have been left behind.
		mayLackSet := !found.hasApps || !s.Get("profiles").Empty()
		if d := byName[plainNames[s.Key]]; mayLackSet && !converted[s.Key] && d.Set == "" && hasEarlierForm(d.Spec) {
			found.unowned = append(found.unowned, d.Spec.Name)
			if len(d.Spec.Volumes) > 0 {
				found.withData = append(found.withData, d.Spec.Name)
			}
		}
	}
	return found
}

// hasEarlierForm reports whether release 0.2 could have made the app of a Compose service.
func hasEarlierForm(a intent.App) bool {
	return a.Service == "" && a.Run.Image != "" && a.Run.HostNetwork()
}

// convertCommand returns the command line that reads the project as the loader does, and converts it.
func (l Loader) convertCommand(src *composeSource) string {
	line := []string{"ganglion apply --convert"}
	add := func(flag string, values ...string) {
		for _, v := range values {
			if v != "" {
				line = append(line, flag+textfile.QuoteArgForMessage(v))
			}
		}
	}

	o := l.Project
	add("--set ", l.Set)
	add("--project-name ", o.Name)
	add("--profile ", o.Profiles...)
	add("--env-file ", o.EnvFiles...)
	add("--accept ", strings.Join(o.Accept, ","))
	if files := slices.Concat([]string{src.path}, o.Files); o.Explicit {
		add("-f ", files...)
	} else {
		add("", files...)
	}
	return strings.Join(line, " ")
}

// limitedNameList joins at most ten names with commas, and counts the rest.
func limitedNameList(names []string) string {
	const most = 10
	if len(names) > most {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), len(names)-most)
	}
	return strings.Join(names, ", ")
}
