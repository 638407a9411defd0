package cli

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/client"
)

// defaultCompletionTimeout limits each request for shell completion, because the user's shell hangs meanwhile.
const defaultCompletionTimeout = 400 * time.Millisecond

// nameKinds is a bit set of the kinds of names (apps, copies, hosts, projects) that the shell completes for an argument.
type nameKinds int

const (
	appNames nameKinds = 1 << iota
	copyNames
	hostNames
	projectNames
)

// completedArgs lists the kinds of name that each command takes, by position.
var completedArgs = map[string][]nameKinds{
	"status": {appNames | projectNames}, "delete": {appNames | projectNames}, "endpoints": {appNames}, "services": {appNames}, "scale": {appNames},
	"history": {appNames}, "show": {appNames | projectNames}, "diff": {appNames}, "rollback": {appNames}, "dismiss": {appNames | projectNames},
	"logs": {appNames | copyNames | projectNames}, "exec": {appNames | copyNames}, "run": {appNames},
	"stop": {appNames | copyNames | projectNames}, "start": {appNames | copyNames | projectNames}, "restart": {appNames | copyNames | projectNames},
	"move":  {appNames | copyNames, hostNames},
	"why":   {appNames | copyNames | hostNames | projectNames},
	"drain": {hostNames}, "undrain": {hostNames}, "remove": {hostNames},
}

// completedFlags lists the kinds of names that the shell completes for the flags of each command.
var completedFlags = map[string]map[string]nameKinds{
	"plan":   {"drain": hostNames, "lose": hostNames},
	"freeze": {"app": appNames},
}

// addCompletions makes the shell complete the names of apps, copies and hosts.
func addCompletions(c *cli, root *cobra.Command) {
	for _, cmd := range root.Commands() {
		if kinds := completedArgs[cmd.Name()]; kinds != nil {
			cmd.ValidArgsFunction = func(cmd *cobra.Command, before []string, typed string) ([]string, cobra.ShellCompDirective) {
				if len(before) >= len(kinds) {
					return nil, cobra.ShellCompDirectiveNoFileComp
				}
				found := completeNames(cmd.Context(), c, kinds[len(before)], typed)
				if cmd.Name() == "diff" { // diff also takes a path, so let the shell complete file names too
					return found, cobra.ShellCompDirectiveDefault
				}
				return found, cobra.ShellCompDirectiveNoFileComp
			}
		}
		for flag, kinds := range completedFlags[cmd.Name()] {
			// Registration fails only for an unknown flag, which a test rules out.
			_ = cmd.RegisterFlagCompletionFunc(flag, func(cmd *cobra.Command, _ []string, typed string) ([]string, cobra.ShellCompDirective) {
				return completeNames(cmd.Context(), c, kinds, typed), cobra.ShellCompDirectiveNoFileComp
			})
		}
	}
}

// completeNames returns the names that begin with typed, for shell completion. Without an agent it returns none, and
// without a leader only the apps of this host. Copies and PROJECT/SERVICE are offered once the slash is typed.
func completeNames(ctx context.Context, c *cli, kinds nameKinds, typed string) []string {
	var found []string
	if kinds&appNames != 0 {
		localApps := func(ctx context.Context) ([]client.AppStatus, error) { return c.mesh().Local().Apps(ctx, "") }
		apps := firstSuccessfulRead(ctx, c, c.mesh().Apps, localApps)
		services := map[string]int{}
		for _, a := range apps {
			services[a.ServiceName]++
		}
		for _, a := range apps {
			found = append(found, a.App)
			if services[a.ServiceName] == 1 && typed != "" {
				found = append(found, a.ServiceName)
			}
			if kinds&projectNames != 0 {
				found = append(found, a.Set)
			}
			if strings.Contains(typed, "/") {
				found = append(found, a.Set+"/"+cmp.Or(a.ServiceName, a.App))
			}
			for _, one := range a.Copies {
				if kinds&copyNames != 0 && strings.Contains(typed, "/") {
					found = append(found, one.ID)
				}
			}
		}
	}

	// Prefer the leader's list of hosts to the local gossip list. Gossip forgets long-dead hosts, but users need their names
	// for ganglion remove.
	if kinds&hostNames != 0 {
		for _, h := range firstSuccessfulRead(ctx, c, c.mesh().Hosts, c.mesh().Local().Hosts) {
			found = append(found, h.Name)
		}
	}

	slices.Sort(found)
	return slices.DeleteFunc(slices.Compact(found), func(name string) bool {
		// Shells evaluate completions, so offer only strings that are valid names.
		return !strings.HasPrefix(name, typed) || !resolvableNamePattern().MatchString(name)
	})
}

// firstSuccessfulRead tries the reads in order, each with the completion timeout, and returns the first list that it gets.
func firstSuccessfulRead[T any](ctx context.Context, c *cli, reads ...func(context.Context) ([]T, error)) []T {
	for _, read := range reads {
		ctx, cancel := context.WithTimeout(ctx, cmp.Or(c.completionTimeout, defaultCompletionTimeout))
		list, err := read(ctx)
		cancel()
		if err == nil {
			return list
		}
	}
	return nil
}
