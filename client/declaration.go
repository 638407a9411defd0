package client

import (
	"context"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/load"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// Declaration is what one apply declares. Load reads one; a program may also build one.
type Declaration struct {
	Intents intent.Intents
	// Path is the file or directory that the intents came from. Local packages and image archives
	// are relative to it. Empty: the working directory.
	Path string
	// Set names the set that the intents belong to. With Prune, Apply also removes the intents
	// of that set that Intents lacks. It does not ask: Preview.Data lists the data that would go.
	Set   string
	Prune bool
	// PartVolumes allows a change after which an app no longer sees files of its volumes.
	// Preview.Parted lists them.
	PartVolumes bool
	// RequireRegistry makes it an error that a registry cannot be reached. Otherwise an app keeps
	// its image, and KeptImages of the response lists it.
	RequireRegistry bool
	// Secrets holds values by name, which Apply stores together with the apps. They belong to Set. A
	// value is not empty. It is sent only if an app of Intents declares its secret.
	Secrets map[string][]byte
}

// Load reads an HCL file, a directory of them, a Compose file or its directory, or a directory
// with a Go program that calls intent.Main. The path "-" is Config.Stdin, with HCL, Compose or JSON.
func (c *Client) Load(ctx context.Context, path string) (Declaration, error) {
	l := load.Loader{Stdin: c.cfg.Stdin, LookupEnv: c.cfg.LookupEnv, Vars: c.cfg.Vars, Note: func(text string) { c.notifyf(NoticeNote, "%s", text) }}
	in, err := l.Intents(ctx, path)
	return Declaration{Intents: in, Path: path}, err
}

// checkDeclares refuses a declaration of nothing. With Prune, a file that a failed generator left
// empty would remove the whole set; an explicit empty list may do that.
func (d Declaration) checkDeclares(verb string) error {
	in, what := d.Intents, strings.TrimSpace(verb+" "+d.Path)
	switch {
	case !in.Empty(), d.Prune && in.Apps != nil:
		return nil
	case d.Prune:
		return api.Invalidf(`%s: it declares nothing; to remove the whole set, give {"apps":[]} on standard input`, what)
	}
	return api.Invalidf("%s: it declares nothing", what)
}

// Validate checks a declaration as Apply does before it asks the mesh, local packages and image
// archives included. It asks no agent and no registry, and builds nothing. Likely mistakes become warnings.
func (c *Client) Validate(ctx context.Context, d Declaration) error {
	dep, err := c.prepareOffline(ctx, d)
	if err != nil {
		return err
	}
	defer dep.Close()
	in := &dep.decl.Intents
	if err := dep.images.resolve(ctx, in, func(r intent.Run) bool { return intent.IsImagePath(r.Image) && r.Digest == "" }); err != nil {
		return err
	}
	for _, job := range buildJobs(in, d.Path) {
		if err := job.checkContext(); err != nil { // the image may have been pushed
			c.notifyf(NoticeWarning, "%v", err)
		}
	}
	if err := api.CheckDeclared(*in); err != nil {
		return err
	}
	found, err := api.Warnings(*in, intent.Intents{})
	if err != nil {
		return err
	}
	for _, f := range found {
		if f.Kind != reflexes.LintUnknown { // the mesh may have that app or sense
			c.notifyf(NoticeWarning, "%s", api.WarningText(f))
		}
	}
	for _, p := range in.Warnings() {
		c.notifyf(NoticeWarning, "%v", p)
	}
	return nil
}
