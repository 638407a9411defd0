package cli

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// sourceFlags are the flags that control how the declarations in a command's PATH argument are read.
type sourceFlags struct {
	client.LoadOptions
	files []string
}

// addTo adds the flags of all commands that read a Compose project.
func (s *sourceFlags) addTo(cmd *cobra.Command) {
	f, p := cmd.Flags(), &s.Project
	f.StringArrayVarP(&s.files, "file", "f", nil, "a Compose file, in place of PATH; later ones are merged into it (repeatable)")
	f.StringVarP(&p.Name, "project-name", "p", "", "the project, whose name is the prefix of its apps, secrets and rules (Compose has a default)")
	f.StringSliceVar(&p.Profiles, "profile", nil, "turn on the services of this Compose profile (repeatable)")
	f.StringArrayVar(&p.EnvFiles, "env-file", nil, "read the variables of a Compose project from this file, in place of .env (repeatable)")
	f.StringSliceVar(&p.Accept, "accept", nil, "go on despite these kinds of risks, or Compose keys that cannot be honoured: NAME,NAME; all is all keys")
}

// addApplyFlags adds the flags of apply and plan.
func (s *sourceFlags) addApplyFlags(cmd *cobra.Command) {
	s.addTo(cmd)
	f := cmd.Flags()
	s.addSetFlag(cmd)
	f.BoolVar(&s.Take, "take", false, "agree to replace declarations of another project, and to move them to this one")
	f.StringSliceVar(&s.Pull, "pull", nil, "ask the registry only for the images of these services or apps: NAME,NAME; or always, missing or never for all")
	s.addCopyDataFlag(cmd)
	f.BoolVar(&s.Project.Convert, "convert", false, "take over the apps of a Compose project in the form of release 0.2; names and volumes stay")
}

func (s *sourceFlags) addSetFlag(cmd *cobra.Command) {
	cmd.Flags().StringVar(&s.Set, "set", "", "the project, as with -p, but the names in HCL and Go get no prefix")
}

func (s *sourceFlags) addCopyDataFlag(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&s.Project.CopyData, "copy-data", false, "fill new volumes with the files that this machine has at their paths, or in Docker or podman")
}

// requirePath is the cobra argument check for a command that needs a PATH or --file.
func (s *sourceFlags) requirePath(cmd *cobra.Command, words []string) error {
	if len(s.files) > 0 {
		return nil
	}
	return checkArgs(cobra.MinimumNArgs(1))(cmd, words)
}

// firstPath checks the flags, and returns the first of the given paths, or "" if there is none. It stores the other paths
// in the load options.
func (s *sourceFlags) firstPath(operation string, words []string) (string, error) {
	if s.Set != "" {
		if err := checkProjectName(operation+": set", s.Set); err != nil {
			return "", err
		}
	}

	paths := slices.Concat(words, s.files)
	if len(paths) == 0 {
		return "", nil
	}
	if slices.Contains(paths[1:], "-") {
		return "", usagef("%s: only the first file can be standard input", operation)
	}
	s.Project.Files, s.Project.Explicit = paths[1:], len(s.files) > 0
	return paths[0], nil
}

// checkLiveProgramFlags refuses the flags that a live program does not take.
func (s *sourceFlags) checkLiveProgramFlags(operation string) error {
	p := s.Project
	if s.Take || p.CopyData || p.Name != "" || p.Convert || len(p.Files)+len(p.Profiles)+len(p.EnvFiles)+len(p.Accept) > 0 {
		return usagef("%s: --live takes one PATH, and neither --take nor the flags of Compose projects; name its project with --set", operation)
	}
	return nil
}

// checkProjectName validates the name of a project like checkName, but also allows the underscores of Compose.
func checkProjectName(operation, name string) error {
	if syntax.CheckProject(name) == nil {
		return nil
	}
	return checkName(operation, name)
}

// checkPrune rejects --prune unless the declarations belong to a project.
func checkPrune(operation string, d client.Declaration) error {
	if d.Prune && d.Set == "" {
		return usagef("%s: --prune needs --set NAME or -p NAME: it removes what an earlier apply of that project declared", operation)
	}
	return nil
}

// noteDroppedApps names the deployed apps of a project that its files no longer have. It advises no prune if the files seem to
// be a different project with the same name.
func noteDroppedApps(c *cli, d client.Declaration) {
	if d.Project != nil && len(d.Project.Dropped) > 0 && !d.Prune && !d.Project.Stranger {
		fmt.Fprintf(c.errs, "project %s has apps that its files no longer have; apply --prune removes them: %s\n", d.Set, strings.Join(d.Project.Dropped, ", "))
	}
}
