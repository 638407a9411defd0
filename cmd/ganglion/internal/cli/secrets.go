package cli

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

func secretCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{
		Use: "secret", Short: "Set, list and delete the secrets of apps", Args: cobra.ArbitraryArgs,
		Long: `The mesh stores secrets encrypted, and gives each to the copies of the apps that
declare it. No command prints a value. PROJECT/NAME stands for the secret PROJECT-NAME,
which the files of that project call NAME.`,
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		switch {
		case len(args) == 0:
			return usagef("secret: say what to do: ganglion secret set NAME, generate NAME, list, rollback NAME or delete NAME")
		case slices.Contains([]string{"get", "show", "cat", "read", "inspect"}, args[0]):
			return usagef("secret %s: no command prints a value; only the copies of an app that declares the secret can read it", args[0])
		}
		return usagef("%s", unknownCommandText(cmd, args[0]))
	}
	cmd.AddCommand(setSecretCommand(c), generateSecretCommand(c), listSecretsCommand(c),
		rolloutSecretsCommand(c), rollbackSecretCommand(c), deleteSecretCommand(c))
	return cmd
}

// secretCmd holds the flags of one run of a command that changes the value of a secret: set, generate or rollback.
type secretCmd struct {
	cli     *cli
	req     api.SetSecretRequest
	risks   riskPrompt
	detach  bool
	yes     bool
	timeout time.Duration
	format  *outputFormat
}

// addSharedFlagsAndRun adds the flags, argument check and RunE function that the secret commands share. prepare fills in the
// request before it is sent.
func (s *secretCmd) addSharedFlagsAndRun(cmd *cobra.Command, prepare func(ctx context.Context, name string) error) *cobra.Command {
	cmd.Flags().BoolVar(&s.detach, "detach", false, "return when the change is committed")
	durationFlag(cmd, &s.timeout, "timeout", 10*time.Minute, "how long to wait for the rollout without progress")
	s.format = formatFlag(cmd)

	cmd.Args = func(cmd *cobra.Command, words []string) error {
		// The error must not quote the arguments, which may contain a secret value.
		if len(words) > 1 || len(words) == 1 && strings.Contains(words[0], "=") {
			return usagef("%s: want only the name; a value in the command line would stay in the shell's history, so ganglion secret set reads it from standard input",
				cmd.CommandPath())
		}
		return checkArgs(cobra.ExactArgs(1))(cmd, words)
	}

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		name, err := parseNameInProject("secret "+cmd.Name(), args[0])
		if err != nil {
			return err
		}
		if project, _, _ := strings.Cut(args[0], "/"); syntax.CheckName(project) == nil && strings.HasPrefix(name, project+"-") {
			s.req.Project = project
		}
		if err := prepare(cmd.Context(), name); err != nil {
			return err
		}
		return s.run(cmd.Context(), name)
	}
	return cmd
}

// addNewValueFlags adds the flags that secret set and secret generate share.
func (s *secretCmd) addNewValueFlags(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&s.req.IfMissing, "if-missing", false, "keep the value if the secret exists")
	cmd.Flags().BoolVar(&s.req.NoRollout, "no-rollout", false, "only store the value; each app gets it with its next apply")
}

func setSecretCommand(c *cli) *cobra.Command {
	s, raw := &secretCmd{cli: c}, false
	cmd := &cobra.Command{
		Use: "set NAME", Short: "Set the value of a secret, and roll it out",
		Long: `Asks for the value without echo, or reads standard input. Text loses a byte-order
mark and gets LF line ends, and a single line loses its line end; --raw keeps all bytes.

Each app that declares the secret gets a new version, which rolls out by the app's
update rules. If it fails, the app goes back to the old value.`,
	}
	cmd.Flags().BoolVar(&raw, "raw", false, "store standard input byte for byte")
	cmd.Flags().BoolVar(&s.yes, "yes", false, "agree to replace a generated value that an app uses")
	s.risks.addFlag(cmd)
	s.addNewValueFlags(cmd)
	return s.addSharedFlagsAndRun(cmd, func(ctx context.Context, name string) (err error) {
		if s.yes {
			s.risks.accept = append(s.risks.accept, string(api.RiskGeneratedSecret))
		}
		s.req.Value, err = readSecret(ctx, c, name, raw)
		return err
	})
}

func generateSecretCommand(c *cli) *cobra.Command {
	s := &secretCmd{cli: c, req: api.SetSecretRequest{Generate: true}}
	cmd := &cobra.Command{
		Use: "generate NAME", Short: "Set a secret to a random value, and roll it out",
		Long: `The leader makes 32 random letters and digits. They are never shown. A secret that
exists keeps its value, unless you give --replace.`,
	}
	cmd.Flags().BoolVar(&s.req.Replace, "replace", false, "replace the value if the secret exists; a database keeps its old password, and encrypted data needs its old key")
	cmd.Flags().BoolVar(&s.yes, "yes", false, "do not ask; only --replace replaces a value")
	s.addNewValueFlags(cmd)
	return s.addSharedFlagsAndRun(cmd, func(context.Context, string) error {
		if s.req.Replace && s.req.IfMissing {
			return usagef("secret generate: --replace and --if-missing exclude each other")
		}
		return nil
	})
}

func rolloutSecretsCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{
		Use: "rollout NAME...", Short: "Roll out several secrets together", Args: checkArgs(cobra.MinimumNArgs(1)),
		Long: `Gives each app the current values of these secrets in one version. Store a
certificate and its key with secret set --no-rollout, and then name both here.`,
	}
	var timeout time.Duration
	durationFlag(cmd, &timeout, "timeout", 10*time.Minute, "how long to wait for the rollout without progress")
	cmd.RunE = func(cmd *cobra.Command, names []string) (err error) {
		for i, typed := range names {
			if names[i], err = parseNameInProject("secret rollout", typed); err != nil {
				return err
			}
		}
		change, err := c.mesh().RollOutSecrets(cmd.Context(), names...)
		if err != nil {
			return err
		}
		printChanges(c, change.Response.Changes)
		if _, err := change.Wait(cmd.Context(), timeout); err != nil {
			return fmt.Errorf("roll out secrets: %w", err)
		}
		return nil
	}
	return cmd
}

func rollbackSecretCommand(c *cli) *cobra.Command {
	s := &secretCmd{cli: c, req: api.SetSecretRequest{Rollback: true}}
	cmd := &cobra.Command{
		Use: "rollback NAME", Short: "Take a secret back to its previous value",
		Long: `Makes the previous value the current one again, and rolls it out. The mesh keeps a
value for 7 days after its last use.`,
	}
	to := cmd.Flags().String("to", "", "a version that ganglion secret list shows, such as v2")
	return s.addSharedFlagsAndRun(cmd, func(context.Context, string) (err error) {
		if s.req.To, err = strconv.Atoi(strings.TrimLeft(*to, "vV")); *to != "" && (err != nil || s.req.To < 1) {
			return usagef("secret rollback: --to %q: want a version such as v2", *to)
		}
		return nil
	})
}

func (s *secretCmd) run(ctx context.Context, name string) error {
	var change *client.Change[api.SetSecretResponse]
	s.risks.cli, s.risks.operation = s.cli, "set secret "+name
	err := s.risks.send(s.yes, func(accept []api.RiskKind) (err error) {
		s.req.Accept = accept
		change, err = s.cli.mesh().SetSecret(ctx, name, s.req)
		return err
	})
	if err != nil {
		return err
	}

	resp := change.Response
	if s.format.isJSON() {
		err = s.cli.printJSON(resp)
	} else {
		s.printResult(name, resp)
	}
	if err != nil || s.detach || len(resp.Versions) == 0 {
		return err
	}

	_, err = change.Wait(ctx, s.timeout)
	failed := err != nil && !slices.Contains([]client.Outcome{client.OutcomeTimedOut, client.OutcomeUnknown, client.OutcomeNoPlace}, outcomeOf(err))
	switch {
	case failed && !s.req.Rollback:
		return fmt.Errorf("roll out secret %s v%d: %w; the next apply tries v%d again: set another value, or run ganglion secret rollback %s",
			name, resp.Version, err, resp.Version, name)
	case err != nil:
		return fmt.Errorf("roll out secret %s v%d: %w", name, resp.Version, err)
	case !s.format.isJSON():
		fmt.Fprintf(s.cli.out, "%s v%d is rolled out to %s\n", name, resp.Version, strings.Join(slices.Sorted(maps.Keys(resp.Versions)), ", "))
	}
	return nil
}

func (s *secretCmd) printResult(name string, resp api.SetSecretResponse) {
	switch {
	case resp.Kept && s.req.Generate && !s.req.IfMissing:
		fmt.Fprintf(s.cli.out, "%s exists and stays at v%d; only --replace gives it a new value\n", name, resp.Version)
	case resp.Kept:
		fmt.Fprintf(s.cli.out, "%s exists and stays at v%d\n", name, resp.Version)
	case s.req.Rollback:
		fmt.Fprintf(s.cli.out, "%s is back at v%d\n", name, resp.Version)
	case s.req.NoRollout:
		fmt.Fprintf(s.cli.out, "%s v%d is stored; each app gets it with its next apply\n", name, resp.Version)
	default:
		fmt.Fprintf(s.cli.out, "%s v%d is stored\n", name, resp.Version)
	}
	s.risks.printUnasked(resp.AllRisks())
	if len(resp.Changes) > 0 {
		printChanges(s.cli, resp.Changes)
	}
}

func listSecretsCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{Use: "list", Aliases: []string{"ls"}, Short: "List the secrets and the apps that use them", Args: checkArgs(cobra.NoArgs)}
	f := formatFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		list, err := c.mesh().Secrets(cmd.Context())
		if err != nil {
			return err
		}
		if f.isJSON() {
			return c.printJSON(list)
		}
		if len(list) == 0 {
			fmt.Fprintln(c.errs, "no secrets; ganglion secret set NAME makes one")
			return nil
		}

		t := newTable("NAME", "VERSION", "AGE", "USED BY", "EARLIER", "PROJECT")
		for _, x := range list {
			version := fmt.Sprintf("v%d", x.Version)
			if x.Lost {
				version += " (lost)"
			}
			var earlier []string
			for _, v := range x.Earlier {
				earlier = append(earlier, fmt.Sprint("v", v.Version))
			}
			set := cmp.Or(x.Project, x.OfSet) // a leader of 0.6 has only the second
			if !x.Until.IsZero() {
				set = strings.TrimSpace(set + " (kept until " + x.Until.Local().Format(time.DateOnly) + ")")
			}
			t.addRow(x.Name, version, ageText(x.Set, time.Now()), orDash(secretUsersText(x)), strings.Join(earlier, " "), set)
		}
		c.printTable(t)
		return nil
	}
	return cmd
}

// secretUsersText lists the apps and other declarations that use a secret. An app that has another version than the
// current one is listed with its versions.
func secretUsersText(x api.Secret) string {
	versions := map[string][]string{}
	for _, use := range x.UsedBy {
		versions[use.App] = append(versions[use.App], fmt.Sprintf("v%d", use.Version))
	}
	var users []string

	for _, app := range slices.Sorted(maps.Keys(versions)) {
		if has := strings.Join(versions[app], ", "); has != fmt.Sprintf("v%d", x.Version) {
			app += " (" + has + ")"
		}
		users = append(users, app)
	}

	for _, name := range x.BackupTargets {
		users = append(users, state.BackupTargetKey(name))
	}
	for _, name := range x.Notifies {
		users = append(users, state.NotifyKey(name))
	}
	if x.DNSHook {
		users = append(users, "ingress.dns_hook")
	}
	return strings.Join(users, ", ")
}

func deleteSecretCommand(c *cli) *cobra.Command {
	var yes bool

	cmd := &cobra.Command{Use: "delete NAME", Aliases: []string{"rm"}, Short: "Delete a secret that no app uses", Args: checkArgs(cobra.ExactArgs(1))}
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		name, err := parseNameInProject("secret delete", args[0])
		if err != nil {
			return err
		}

		if err := c.confirm(yes, "delete secret "+name, "Delete secret "+name+"? Only a snapshot can bring its value back."); err != nil {
			return err
		}
		if err := c.mesh().DeleteSecret(cmd.Context(), name); err != nil {
			return err
		}
		fmt.Fprintf(c.out, "secret %s: deleted\n", name)
		return nil
	}
	return cmd
}

// secretChangeText describes a change of the version of a secret, as in "db-password v3 → v4". ok is false for other
// fields.
func secretChangeText(f intent.FieldChange) (line string, ok bool) {
	name, isSecret := strings.CutPrefix(f.Path, "secrets.")
	name, isVersion := strings.CutSuffix(name, ".version")
	switch {
	case !isSecret || !isVersion:
		return "", false
	case f.From == nil:
		return fmt.Sprintf("%s v%v", name, f.To), true
	case f.To == nil:
		return fmt.Sprintf("%s v%v → (none)", name, f.From), true
	}
	return fmt.Sprintf("%s v%v → v%v", name, f.From, f.To), true
}
