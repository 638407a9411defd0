package client

import (
	"cmp"
	"context"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/load"
	"github.com/ganglion-mesh/ganglion/internal/load/docker"
	"github.com/ganglion-mesh/ganglion/internal/spec/naming"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// Declaration is the input of one apply: the intents and the options. Load reads one; a program may also build one.
type Declaration struct {
	Intents intent.Intents
	// Path is the file or directory that the intents came from. Local packages and image archives
	// are relative to it. Empty: the working directory.
	Path string
	// Set is the name of the project that these declarations belong to. If Prune is true, Apply deletes
	// members of the project that are no longer declared. If such an app has data, that is the risk
	// prune-data.
	Set   string
	Prune bool
	// Prefixed says that the names have the prefix of the project Set. Load sets it for ProjectOptions.Name and for Compose,
	// unless the mesh still has a voter of release 0.6.
	Prefixed bool
	// Note describes the release in one line. The default is the commit of the git checkout at Path.
	Note string
	// Accept lists the kinds of risks that do not refuse the apply. Preview.Risks lists the risks, and so does RisksOf for the
	// error of a refused apply.
	Accept []api.RiskKind
	// PartVolumes accepts the risks volume-files and prune-data, as --yes does.
	PartVolumes bool
	// ConfirmRisks, if set, is called with the risks that would refuse the apply. It accepts them by returning nil.
	ConfirmRisks func([]api.Risk) error
	// KeptData starts a new app from the data that a host keeps of a deleted app of its name. Without it, such data is the
	// risk empty-start.
	KeptData bool
	// OfferKeptData, if set, is called with the risks of that kind. It sets KeptData by returning true.
	OfferKeptData func([]api.Risk) bool
	// Pull overrides Run.Pull. It holds either one pull policy for all apps, or the names of the services or apps whose
	// images are pulled. In the second case the other apps keep their current images.
	Pull []string
	// ConfirmUpgrade guards stateful apps against accidental upgrades. It is called if such an app has no pull policy and
	// its image tag now points to a different image. If it is nil or returns false, the app keeps its image, and
	// KeptImages of the response lists that.
	ConfirmUpgrade func(MovedTag) bool
	// Secrets maps secret names to values, which must not be empty. Apply stores them in the same group as the apps. Secrets
	// that none of these apps uses are not sent.
	Secrets map[string][]byte
	// Detach makes Apply commit in one step, as the HTTP API does, and so prune without waiting for new services. Otherwise
	// Timeout limits each wait within Apply, like the timeout of Change.Wait.
	Detach  bool
	Timeout time.Duration
	// Take, if true, lets Apply overwrite objects that were applied under a different Set name. Their ownership moves to
	// this declaration's Set.
	Take bool
	// Keep lists apps of the set that Prune must not remove: the services of a Compose project's inactive profiles.
	Keep []string
	// CopyData makes Apply fill new volumes from local directories before their apps start. The Data field lists those
	// directories. For a Compose project, Apply also imports its volumes and images from Docker or podman.
	CopyData bool
	Data     []LocalData

	// Project is set by Load for a Compose project.
	Project *Project

	compareErr error    // why Load could not compare the declarations with the mesh, although their names depend on it
	otherApps  []string // the deployed apps of a project of HCL or Go that these declarations lack
}

// Project describes the Compose project of a Declaration.
type Project struct {
	Dropped []string // the project's deployed apps that its Compose files no longer declare
	// Stranger is set if the files share so few services with the deployed set that they may be a different project with
	// the same name. Apply then has the risk other-project.
	Stranger bool
	// Variables maps each value that the project has taken from the environment or an env file to the name of its
	// variable. Mask these values in messages that others may read.
	Variables map[string]string

	engine docker.Project
	risks  []api.Risk // the risks that follow from unset variables
}

// LoadOptions are the options of LoadWith.
type LoadOptions struct {
	Set     string // names the project, as Project.Name does, but gives HCL and Go no prefix
	Take    bool   // allows replacing declarations of other projects; see Declaration.Take
	Project ProjectOptions
	Pull    []string // overrides the image pull policies; see Declaration.Pull
	// Offline loads a Compose project as if it had never been deployed, and contacts no agent. Use the result only with
	// Client.Validate.
	Offline bool
	// From is the content of a snapshot file. A Compose project is loaded against it, in place of the running mesh. Use
	// the result with Client.PlanFrom.
	From []byte

	lenient bool // if the mesh does not answer, load as with Offline
}

// Load reads an HCL file, a directory of them, a Compose file or its directory, or a directory with a Go program that
// calls intent.Main. The path "-" is Config.Stdin, with HCL, Compose or JSON.
//
// The names of a project depend on the apps in the mesh, so Load asks the agent for them. If that fails, the
// Declaration can still be passed to Validate, but Plan and Apply return the error.
func (c *Client) Load(ctx context.Context, path string) (Declaration, error) {
	return c.LoadWith(ctx, path, LoadOptions{lenient: true})
}

// LoadWith is Load with options. It fails if it needs the mesh and gets no answer.
func (c *Client) LoadWith(ctx context.Context, path string, o LoadOptions) (Declaration, error) {
	l := load.Loader{Stdin: c.cfg.Stdin, LookupEnv: c.cfg.LookupEnv, Vars: c.cfg.Vars, Note: func(text string) { c.notifyf(NoticeNote, "%s", text) }}
	var accept []api.RiskKind
	accept, o.Project.Accept = splitAccept(o.Project.Accept)
	l.Set, l.Project = o.Set, load.ProjectOptions(o.Project)
	mesh := &meshForLoad{client: c, path: path, options: o}
	l.Mesh = mesh.read

	in, project, err := l.Read(ctx, path)
	scope := naming.Scope{Take: o.Take}
	if err == nil && project == nil && o.Project.Name != "" {
		scope.Project, err = o.Project.Name, o.checkProjectName()
	}
	if err == nil {
		in, err = l.ResolveNames(ctx, in, scope)
	}

	d := Declaration{Intents: in, Path: path, Set: cmp.Or(o.Set, scope.Project), Take: o.Take, Pull: o.Pull, CopyData: o.Project.CopyData, Accept: accept}
	d.Prefixed = (project != nil || scope.Project != "") && (mesh.state == nil || !mesh.state.BelowWriter)
	if err == nil && scope.Project != "" && !d.Prefixed && hasSharedDeclarations(in) {
		err = api.Errorf(api.CodeRejected, "load project %s: a voter runs release 0.6, so the project would own the host blocks, backup targets "+
			"and ingress of its files; upgrade all voters, or apply those blocks from a file of their own without -p", scope.Project)
	}
	d.compareErr, d.otherApps = mesh.unchecked, mesh.undeclaredApps(scope.Project, in)
	if project != nil {
		d.Set, d.Secrets, d.Keep, d.Project = project.Set, project.Secrets, project.Inactive, &Project{Dropped: project.Dropped}
		d.Project.Stranger = admit.MayBeOtherProject(project.Stays, project.Added, len(project.Dropped))
		d.Project.Variables = project.Variables
		d.Project.engine = docker.Project{Name: project.Name, Volumes: project.Named}
		for _, lost := range project.Lost {
			d.Project.risks = append(d.Project.risks, api.NewRisks(api.RiskUnsetVariable, lost.App,
				lost.App+" would lose the value of "+lost.Setting+", because a variable is not set; set it in .env or in the environment")...)
		}
		for _, data := range project.Data {
			d.Data = append(d.Data, LocalData{data.App, data.Volume, data.Source})
		}
	} else if d.CopyData {
		d.Data = localDataAtVolumePaths(in.Apps)
	}
	return d, err
}

// checkNotEmpty refuses an empty declaration: with Prune, a file that a failed generator left empty would remove the whole
// project. An explicit empty list of apps is allowed to do that.
func (d Declaration) checkNotEmpty(verb string) error {
	intents, operation := d.Intents, strings.TrimSpace(verb+" "+d.Path)
	switch {
	case !intents.Empty(), d.Prune && intents.Apps != nil:
		return nil
	case d.Prune:
		return api.Invalidf(`%s: it declares nothing; to remove the whole project, give {"apps":[]} on standard input`, operation)
	}
	return api.Invalidf("%s: it declares nothing", operation)
}

// Validate runs the client-side checks of Apply, including those of local packages and image archives. It contacts no agent
// or registry, and builds nothing. Likely mistakes are reported as warnings.
func (c *Client) Validate(ctx context.Context, d Declaration) error {
	dep, err := c.prepareOffline(ctx, d)
	if err != nil {
		return err
	}
	defer dep.Close()

	in := &dep.decl.Intents
	if err := dep.images.resolveApps(ctx, in, func(r intent.Run) bool { return syntax.IsImagePath(r.Image) && r.Digest == "" }); err != nil {
		return err
	}
	for _, job := range buildJobs(in, d.Path) {
		if err := job.checkContext(); err != nil { // only warn, because a pushed image can stand in for the build
			c.notifyf(NoticeWarning, "%v", err)
		}
	}

	if err := admit.CheckDeclared(*in); err != nil {
		return err
	}
	if err := admit.CheckRulesCanWork(*in, intent.Intents{}); err != nil {
		return err
	}
	found, err := admit.Warnings(*in, intent.Intents{})
	if err != nil {
		return err
	}
	for _, f := range found {
		if f.Kind != reflexes.LintUnknown { // do not warn of unknown apps or senses: they may already exist in the mesh
			c.notifyf(NoticeWarning, "%s", admit.WarningText(f))
		}
	}
	for _, p := range in.Warnings() {
		c.notifyf(NoticeWarning, "%v", p)
	}
	return nil
}
