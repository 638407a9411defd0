package cli

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/login"
)

// loginListEntry is one element of the JSON output of logins.
type loginListEntry struct {
	login.Login
	InUse  bool   `json:"in_use"`
	Dir    string `json:"dir"`
	Damage string `json:"damage,omitempty"`
}

func loginsCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{
		Use: "logins", Short: "List the meshes that this machine is logged in to; choose one",
		Long: `Lists the logins and the hosts that each remembers. A star marks the one that
commands use now. It asks no agent.`,
		Args: checkArgs(cobra.NoArgs),
	}

	cmd.AddCommand(useLoginCommand(c))
	f := formatFlag(cmd)

	cmd.RunE = func(*cobra.Command, []string) error {
		now, _ := c.agentTarget() // after an error, no login is marked as in use
		lines := []loginListEntry{}
		for _, l := range login.Open(c.getenv).List() {
			line := loginListEntry{Login: l, InUse: now.Login != nil && now.Login.Dir == l.Dir, Dir: l.Dir}
			if line.Hosts = append([]login.Host{}, l.Hosts...); l.Damage != nil {
				line.Damage = l.Damage.Error()
			}
			lines = append(lines, line)
		}

		if f.isJSON() {
			return c.printJSON(lines)
		}
		if len(lines) == 0 {
			fmt.Fprintln(c.errs, "There is no login; try ganglion login HOST --token T.")
			return nil
		}
		c.printTable(loginTable(lines, f.isWide()))
		if now.Login == nil || now.Addr != "" {
			fmt.Fprintln(c.errs, c.defaultAgentText())
		}
		return nil
	}
	return cmd
}

func loginTable(lines []loginListEntry, wide bool) *table {
	t := newTable("LOGIN", "MESH", "OPERATOR", "ADDRESS", "HOSTS")
	t.noTruncate = wide
	for _, l := range lines {
		var hosts []string
		for _, h := range l.Hosts {
			if wide {
				h.Name += "=" + h.Addr
			}
			hosts = append(hosts, h.Name)
		}
		if l.InUse {
			l.Name += "*"
		}
		cells := []string{l.Name, l.Mesh, l.Operator, l.Addr, strings.Join(hosts, ",") + l.Damage}
		for i := range cells {
			cells[i] = orDash(textfile.Escaped(cells[i]))
		}
		t.addRow(cells...)
	}
	return t
}

// defaultAgentText returns a sentence that tells the user where requests go if --login is not given.
func (c *cli) defaultAgentText() string {
	switch t, err := login.Choose(c.getenv, "", "", login.HasLocalAgent()); {
	case err != nil:
		return "Commands fail now: " + err.Error() + "."
	case t.Addr != "":
		return "Commands use " + textfile.Escaped(t.Addr) + ", because GANGLION_ADDR is set."
	case t.Login != nil:
		return "Commands use the login " + t.Login.Name + "."
	}
	return "Commands use the agent of this machine."
}

func useLoginCommand(c *cli) *cobra.Command {
	return &cobra.Command{
		Use: "use NAME", Short: "Choose the login for commands that name none; local is the agent of this machine",
		Args: checkArgs(cobra.ExactArgs(1)), ValidArgsFunction: c.completeLogins,
		RunE: func(_ *cobra.Command, args []string) error {
			store := login.Open(c.getenv)
			if _, err := store.Find(args[0]); err != nil && args[0] != login.Local {
				return usageError(err)
			}
			if err := store.SetDefault(args[0]); err != nil {
				return fmt.Errorf("logins use: %w", err)
			}
			fmt.Fprintln(c.out, c.defaultAgentText())
			return nil
		},
	}
}

func logoutCommand(c *cli) *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use: "logout NAME", Short: "Forget a login, and delete its key from this machine",
		Long: `Deletes the key, the certificate and the hosts of a login. It asks no agent, and
the token stays valid: ganglion token revoke ends it.`,
		Args: checkArgs(cobra.ExactArgs(1)), ValidArgsFunction: c.completeLogins,
	}

	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask")
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		store := login.Open(c.getenv)
		l, err := store.Find(args[0])
		if err != nil {
			return usageError(err)
		}

		name := textfile.QuoteArgForMessage(l.Name)
		if err := c.confirm(yes, "logout", fmt.Sprintf("Delete the key of login %s? A new login may need a new token.", name)); err != nil {
			return err
		}

		if err := store.Forget(l); err != nil {
			return fmt.Errorf("logout: %w", err)
		}
		fmt.Fprintf(c.out, "The login %s is forgotten. %s\n", name, c.defaultAgentText())
		return nil
	}
	return cmd
}

func (c *cli) completeLogins(*cobra.Command, []string, string) (names []string, _ cobra.ShellCompDirective) {
	for _, l := range login.Open(c.getenv).List() {
		if login.CheckName(l.Name) == nil { // offer only valid names, because shells evaluate completions
			names = append(names, l.Name)
		}
	}
	return names, cobra.ShellCompDirectiveNoFileComp
}

// addLoginFlag lets every command name a login, or a host to reach through ssh.
func addLoginFlag(c *cli, root *cobra.Command) {
	root.PersistentFlags().StringVar(&c.login, "login", "", "the login to use, or local for the agent of this machine (ganglion logins)")
	_ = root.RegisterFlagCompletionFunc("login", c.completeLogins) // registration fails only if the flag does not exist
	root.PersistentFlags().StringVar(&c.sshDest, "ssh", "", "use the agent of this [USER@]HOST as root, through ssh and sudo")
}

// preferLocalAgent makes a command that changes this machine (init, join, leave) call the local agent instead of the
// default login. An explicit address or login still wins.
func preferLocalAgent(c *cli, cmd *cobra.Command) *cobra.Command {
	cmd.PreRun = func(*cobra.Command, []string) {
		if c.login+c.getenv(login.AddrVar)+c.getenv(login.LoginVar) == "" {
			c.login = login.Local
		}
	}
	return cmd
}
