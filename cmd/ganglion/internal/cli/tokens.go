package cli

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/readlimit"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

func tokenCommand(c *cli) *cobra.Command {
	token := &cobra.Command{Use: "token", Short: "Make, list and revoke the tokens of hosts and operators", Args: cobra.ArbitraryArgs}
	token.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			return usagef("token: say what to do: ganglion token create, list or revoke")
		}
		return usagef("%s", unknownCommandText(cmd, args[0]))
	}
	token.AddCommand(tokenCreateCommand(c), tokenListCommand(c), tokenRevokeCommand(c))
	return token
}

const tokenCreateLong = `Prints a new token, and nothing else on the standard output.

A join token admits any number of hosts for a day, unless --uses, --host or --ttl
say otherwise. Hosts stay in the mesh when their token ends.

Root of such a host has all rights in the mesh. With --role worker, the hosts only
run their copies: they never vote, and change and read nothing else.

With --role operator the token is for a person or a script, who runs ganglion login
with it once. The rights last until the token is revoked, or for 90 days.

Each --grant gives a level on a project: read, operate (stop, start, restart, scale
and roll back) or write. A project that ends in * stands for all that begin so.
--can without --app or --set gives a level on the whole mesh.

With --grant, --app or --set the token is confined: it can neither give an app
rights on a host, nor change an app that has them. Give such a token to a pipeline.
With --unconfined the operator can run programs as root on any host.`

func tokenCreateCommand(c *cli) *cobra.Command {
	var req api.TokenRequest
	var grants []string
	cmd := &cobra.Command{Use: "create", Short: "Print a new token", Long: tokenCreateLong, Args: checkArgs(cobra.NoArgs)}

	cmd.Flags().StringVar(&req.Role, "role", trust.RoleAgent, "role that the token grants: agent, worker or operator")
	cmd.Flags().StringVar(&req.TTL, "ttl", "", "how long the token is valid, or never (default 1d, for an operator 90d)")
	cmd.Flags().IntVar(&req.Uses, "uses", 0, "how many joins or logins it allows (default any number of joins, one login)")
	cmd.Flags().StringVar(&req.Host, "host", "", "the only name under which a host may join")
	cmd.Flags().StringArrayVar(&grants, "grant", nil, "a level on a project, as in write:staging, operate:prod or read:pr-*; may be repeated")
	cmd.Flags().StringVar((*string)(&req.Can), "can", "", "the operator's rights: read or write")
	cmd.Flags().StringArrayVar(&req.Apps, "app", nil, "limit the operator to this app; may be repeated")
	cmd.Flags().StringVar(&req.Set, "set", "", "limit the operator to the apps of this set, such as a Compose project")
	cmd.Flags().BoolVar(&req.Confined, "confined", false, "allow only declarations that give no rights on a host (default with --grant, --app or --set)")
	cmd.Flags().BoolVar(&req.Unconfined, "unconfined", false, "let a token with --grant, --app or --set give its apps rights on a host, root included")
	cmd.Flags().StringVar(&req.Name, "name", "", "the operator's name in history and events (default the token's id)")
	f := formatFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		for _, typed := range grants { // the leader validates both parts
			level, project, _ := strings.Cut(typed, ":")
			req.Grants = append(req.Grants, topology.Grant{Can: topology.Can(level), Project: project})
		}
		if cmd.Flags().Changed("confined") && !req.Confined { // --confined=false
			req.Unconfined = req.Unconfined || req.Rights().Confined
		}
		if err := checkTokenFlags(cmd, req); err != nil {
			return err
		}
		for i, typed := range req.Apps {
			var err error
			if req.Apps[i], err = c.expandServiceName(cmd.Context(), "create token", typed); err != nil {
				return err
			}
		}

		t, err := c.mesh().CreateToken(cmd.Context(), req)
		if err != nil {
			return err
		}
		if f.isJSON() {
			return c.printJSON(t)
		}
		fmt.Fprintln(c.out, t.Token)
		fmt.Fprintln(c.errs, c.colour(c.errIsTerminal, dim, tokenNote(t)))
		return nil
	}
	return cmd
}

// checkTokenFlags refuses flags that do not fit the token's role. It also refuses empty values, because an unset variable
// in a script must not give a token more rights.
func checkTokenFlags(cmd *cobra.Command, req api.TokenRequest) error {
	switch operator := req.Role == trust.RoleOperator; {
	case cmd.Flags().Changed("uses") && req.Uses < 1:
		return usagef("create token: --uses %d: want 1 to %d", req.Uses, state.MaxTokenUses)
	case operator && req.Can == "" && len(req.Grants) == 0:
		return usagef("create token: an operator needs rights; say --can read or --can write, or --grant write:PROJECT")
	case len(req.Grants) > 0 && !operator:
		return usagef("create token: --grant is for operators; add --role operator")
	case len(req.Grants) > 0 && (req.Can != "" || len(req.Apps) > 0 || req.Set != ""):
		return usagef("create token: --grant excludes --can, --app and --set; write each right as a --grant")
	case len(req.Grants) > 0 && req.Unconfined && !req.Rights().Unconfined():
		return usagef("create token: --unconfined needs a grant to operate or write, and excludes --confined")
	case operator && req.Host != "":
		return usagef("create token: --host is for join tokens; --name names an operator")
	case (req.Role == trust.RoleAgent || req.Role == trust.RoleWorker) && (req.Can != "" || len(req.Apps) > 0 || req.Name != "" ||
		req.Set != "" || req.Confined || req.Unconfined):
		return usagef("create token: --can, --app, --set, --confined, --unconfined and --name are for operators; add --role operator")
	case req.Confined && len(req.Grants) == 0 && (req.Can != topology.CanWrite || len(req.Apps) == 0 && req.Set == ""):
		return usagef("create token: --confined needs --can write, and --app or --set")
	case req.Unconfined && !req.Rights().Unconfined():
		return usagef("create token: --unconfined needs --can write, and --app or --set, and excludes --confined")
	}
	return nil
}

// tokenNote says which rights a new token grants, when it expires, and how to use it.
func tokenNote(t api.Token) string {
	note := "The token never expires."
	if t.Expires != nil {
		note = "The token expires at " + localTimeText(*t.Expires) + "."
	}
	switch {
	case t.Role == trust.RoleWorker:
		return "A host that joins with this token is a worker, and only runs its copies. " + note
	case t.Rights == nil:
		return "Root of a host that joins with this token has all rights in the mesh. " + note
	}

	rights := "The operator may " + rightsText(*t.Rights) + "."
	if t.Rights.Confined {
		rights += " Its apps get no rights on a host; --unconfined allows those."
	} else if t.Rights.Highest() == topology.CanWrite {
		rights += " That includes running programs as root on any host."
	}
	return rights + "\n" + note + " Its holder runs: ganglion login HOST --token TOKEN"
}

// rightsText returns an operator's rights, and marks those that reach beyond the apps that they name.
func rightsText(r topology.Rights) string {
	if r.Unconfined() {
		return r.String() + " (unconfined)"
	}
	return r.String()
}

// localTimeText formats a time in the user's time zone.
func localTimeText(t time.Time) string { return t.Local().Format(time.DateTime + " MST") }

func tokenListCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{Use: "list", Aliases: []string{"ls"}, Short: "List the tokens, without their secrets", Args: checkArgs(cobra.NoArgs)}

	f := formatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		list, err := c.mesh().Tokens(cmd.Context())
		if err != nil {
			return err
		}
		if f.isJSON() {
			return c.printJSON(list)
		}

		t := newTable("ID", "ROLE", "FOR", "CAN", "USED", "EXPIRES", "STATE", "BY")
		t.noTruncate = f.isWide()
		endless := 0
		for _, x := range list {
			t.addRow(tokenRow(x)...)
			if x.Expires == nil && x.State == api.TokenValid {
				endless++
			}
		}
		c.printTable(t)
		if endless > 0 {
			fmt.Fprintln(c.errs, c.colour(c.errIsTerminal, dim, fmt.Sprintf("Tokens that never expire: %d. ganglion token revoke ID ends one.", endless)))
		}
		return nil
	}
	return cmd
}

func tokenRow(t api.TokenInfo) []string {
	holder, can, used, expires := "any host", "join", "-", "never"
	switch {
	case t.Name != "":
		holder, can = t.Name, rightsText(topology.Rights{Can: t.Can, Apps: t.Apps, Set: t.Set, Confined: t.Confined, Grants: t.Grants})
	case t.Host != "":
		holder = t.Host
	}
	if t.Uses > 0 {
		used = fmt.Sprintf("%d/%d", t.Used, t.Uses)
	}
	if t.Expires != nil {
		expires = t.Expires.Local().Format(time.DateTime)
	}
	return []string{t.ID, t.Role, holder, can, used, expires, t.State, orDash(textfile.OneLine(t.By))}
}

func tokenRevokeCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{
		Use: "revoke ID", Short: "End a token at once",
		Long: `Ends a token at once. ID is from ganglion token list; the whole token works too.

Hosts that have joined with the token stay in the mesh. An operator loses all
rights, and their running events -f, logs -f and exec end.`,
		Args: checkArgs(cobra.ExactArgs(1)),
	}
	f := formatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		t, err := revokeToken(cmd.Context(), c, args[0])
		switch {
		case err != nil:
			return err
		case f.isJSON():
			return c.printJSON(t)
		case t.Name != "":
			fmt.Fprintf(c.out, "Token %s is revoked. Operator %s has lost its rights.\n", t.ID, t.Name)
		default:
			fmt.Fprintf(c.out, "Token %s is revoked. Hosts that have joined with it stay in the mesh.\n", t.ID)
		}
		return nil
	}
	return cmd
}

func revokeToken(ctx context.Context, c *cli, id string) (t api.TokenInfo, err error) {
	if whole, err := trust.ParseToken(id); err == nil {
		id = whole.ID
	}
	if syntax.CheckName(id) != nil { // the error must not print the argument, which may be a damaged token
		return t, usagef("revoke token: the argument is neither a token nor the id of one; ganglion token list shows the ids")
	}
	return c.mesh().RevokeToken(ctx, id)
}

// readTokenFlags returns the token that a command got through --token or --token-file.
func readTokenFlags(command, token, file string) (string, error) {
	if token != "" && file != "" {
		return "", usagef("%s: --token and --token-file exclude each other", command)
	}
	if file != "" {
		b, err := readlimit.File(file, readlimit.Credentials)
		if err != nil {
			return "", usagef("%s: read token: %w", command, err)
		}
		token = strings.TrimSpace(string(textfile.Decode(b)))
	}
	if token == "" {
		return "", usagef("%s: no token; say --token T (a member prints one with ganglion token create)", command)
	}
	return token, nil
}
