package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

// waitFlags are the flags of a command that waits for a data transfer: --detach, --timeout and -o.
type waitFlags struct {
	detach  bool
	timeout time.Duration
	format  *outputFormat
}

func (w *waitFlags) addTo(cmd *cobra.Command, operation string) {
	cmd.Flags().BoolVar(&w.detach, "detach", false, "return when the "+operation+" has begun")
	durationFlag(cmd, &w.timeout, "timeout", 10*time.Minute, "how long to wait without progress")
	w.format = formatFlag(cmd)
}

// restoreConsent holds the flags with which a user agrees to a restore.
type restoreConsent struct {
	yes         bool // do not ask
	losePresent bool // load a dump even if the present data cannot be dumped
}

// questions returns the questions that a restore may ask the user. --yes does not agree to a loss of the present data, because
// it was given before their backup failed.
func (consent restoreConsent) questions(c *cli) (q client.RestoreQuestions) {
	if c.interactive && !consent.yes {
		q.Choose = c.chooseBackupToRestore
	}
	if consent.losePresent || !consent.yes {
		q.LosePresent = func(app string, cause error) error {
			printWarnings(c, "the present data of "+app+" is not saved: "+cause.Error())
			return c.confirm(consent.losePresent, "restore "+app, "Overwrite the present data of "+app+" anyway? Nothing keeps it.")
		}
	}
	return q
}

// recoveryQuestion asks whether to begin a planned recovery.
func recoveryQuestion(r api.RecoverResponse) string {
	question := fmt.Sprintf("Start %s on host %s from %s? Its present data on %s is set aside.", r.Copy, r.To, recoverySourceText(r, time.Now()), r.From)
	switch {
	case r.Live:
		question = fmt.Sprintf("Load %s into the running copy %s? All its peers follow, and lack the later writes.", recoverySourceText(r, time.Now()), r.Copy)
	case r.Backup != nil && r.Backup.Dump:
		question += " Files that the dump does not write stay with that data."
	case len(r.Group) > 1 && r.To == r.From:
		question += " Its " + describeGroup(r.Group) + " restarts with it."
	case len(r.Group) > 1:
		question += " Its " + describeGroup(r.Group) + " goes along, from its mirrors if " + r.From + " is off."
	}
	return question
}

// beginRecovery describes the data that a copy would start from, asks for confirmation, and commits the recovery. It also
// returns the warnings that it has printed.
func beginRecovery(
	ctx context.Context, c *cli, t target, req api.RecoverRequest, consent restoreConsent, timeout time.Duration,
) (change *client.Change[api.RecoverResponse], warned []string, err error) {
	if consent.yes && req.Backup == nil {
		change, err = c.mesh().Recover(ctx, t.String(), req)
		return change, nil, err
	}

	plan, err := c.mesh().PlanRecovery(ctx, t.String(), req, consent.questions(c))
	if err != nil {
		return nil, nil, err
	}
	r := plan.Planned
	printWarnings(c, r.Warnings...)
	if err := c.confirm(consent.yes, "start "+r.Copy+" from "+recoverySourceText(r, time.Now()), recoveryQuestion(r)); err != nil {
		return nil, nil, err
	}
	change, err = plan.Begin(ctx, timeout)
	return change, r.Warnings, err
}

// recoverCopy starts a copy from a mirror, a backup or kept data, and prints the outcome.
func recoverCopy(ctx context.Context, c *cli, t target, req api.RecoverRequest, consent restoreConsent, w waitFlags) error {
	change, warned, err := beginRecovery(ctx, c, t, req, consent, w.timeout)
	if err != nil {
		return err
	}
	r, verb := change.Response, "starts"
	printWarnings(c, slices.DeleteFunc(slices.Clone(r.Warnings), func(line string) bool { return slices.Contains(warned, line) })...)
	from := recoverySourceText(r, time.Now())

	if !w.detach && r.Waits == "" {
		if _, err := change.Wait(ctx, w.timeout); err != nil {
			return fmt.Errorf("start %s from %s: %w", r.Copy, from, err)
		}
		verb = "has its data"
	}

	var unfinished error
	if !w.detach && r.Waits != "" {
		unfinished = fmt.Errorf("start %s from %s: the request is recorded, but its %s stays down: %s",
			r.Copy, from, describeGroup(r.Group), textfile.OneLine(r.Waits))
	}
	switch {
	case w.format.isJSON():
		return cmp.Or(c.printJSON(r), unfinished)
	case unfinished != nil:
		return unfinished
	}
	fmt.Fprintf(c.out, "%s: %s on %s from %s\n", r.Copy, verb, r.To, from)
	if r.Waits != "" {
		fmt.Fprintf(c.out, "%s: %s\n", describeGroup(r.Group), textfile.OneLine(r.Waits))
	} else if len(r.Group) > 1 {
		fmt.Fprintf(c.out, "%s: goes with it\n", describeGroup(r.Group))
	}
	return nil
}

// recoverySourceText says where the recovered data comes from, and how old it is. The source is a mirror, a backup, or old
// volume data that a host has kept.
func recoverySourceText(r api.RecoverResponse, now time.Time) string {
	source := "the mirror on " + r.Holder
	if k := r.Kept; k != nil {
		source = fmt.Sprintf("the data of %s that %s keeps", k.Copy, k.Host)
	}
	if b := r.Backup; b != nil {
		source = textfile.Escaped("backup " + b.ID + " of " + b.Copy + " in " + b.Target)
		if b.ProofFailed {
			source += ", which has failed its proof"
		}
	}
	return fmt.Sprintf("%s, taken %s (%s)", source, state.Ago(now.Sub(r.Taken)), r.Taken.UTC().Format(time.RFC3339))
}

const restoreLong = `Replaces the data of a copy with its newest backup. The copy runs on while restic
writes the backup to the disk; then it restarts on that data. The data that it had
goes to removed/ on its host. If anything fails before that, the copy keeps its data.
For a dump it restarts on empty volumes, and is ready once it has loaded the dump.
If the load fails, the copy returns to the data that it had.

An app with peers stops, gets a backup for each copy, and starts. If it has one dump,
it runs on: its present data is dumped, and its selected copy loads the backup. If
the present data cannot be dumped, the restore needs --lose-present-data, or asks.

A project gets backups that fit together: none is newer than that of an app which
needs it, so that no row of a database names a file that is not there.

With --as the backup goes to another app, which must be declared and have a volume.`

func restoreBackupCommand(c *cli) *cobra.Command {
	var (
		want     backupFlags
		as, host string
		consent  restoreConsent
		w        waitFlags
	)
	cmd := &cobra.Command{
		Use: "restore APP[/COPY]|PROJECT", Short: "Replace the data of a copy with a backup",
		Long: restoreLong, Args: checkArgs(cobra.ExactArgs(1)),
	}

	want.addTo(cmd)
	cmd.Flags().StringVar(&as, "as", "", "give the data to this APP[/COPY] instead")
	cmd.Flags().StringVar(&host, "host", "", "start the copy on this host (default: its home, if that answers)")
	cmd.Flags().BoolVar(&consent.yes, "yes", false, "do not ask")
	cmd.Flags().BoolVar(&consent.losePresent, "lose-present-data", false, "load a dump into a running app even if its present data cannot be dumped")
	w.addTo(cmd, "restore")
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if err := want.parseAt(); err != nil {
			return err
		}

		var to appSelection
		if as == "" {
			to, err = c.selectAppOrProject(cmd.Context(), "backup restore", args[0])
		} else {
			to.target, err = c.parseOrFindTarget(cmd.Context(), "backup restore", args[0])
		}
		if err == nil {
			to.target, err = c.findVolumeUser(cmd.Context(), to.target).restoreTarget(c)
		}
		if err == nil && as != "" {
			want.Of = to.String()
			to.target, err = c.findTarget(cmd.Context(), "backup restore", as)
		}

		whole := client.SetRestoreRequest{Set: to.project, Target: want.Target, Mesh: want.Mesh, At: want.At, Host: host}
		switch {
		case err != nil:
			return err
		case to.app != "" && to.copy == "" && as == "" && want.ID == "" && host == "" && !w.detach && isReplicatedAppWithBackups(cmd.Context(), c, to.app):
			whole.Set, whole.App = "", to.app
		case to.app != "":
			return recoverCopy(cmd.Context(), c, to.target, api.RecoverRequest{Host: host, Backup: &want.BackupChoice}, consent, w)
		case want.ID != "" || w.detach:
			return usagef("backup restore: --id and --detach are for one app, and %s is a project; name the app", to.project)
		}
		return restoreProject(cmd.Context(), c, whole, consent, w)
	}
	return cmd
}

func isReplicatedAppWithBackups(ctx context.Context, c *cli, app string) bool {
	st, err := c.mesh().Status(ctx, app)
	return err == nil && client.HasMembers(st) // if Status fails, the restore that follows reports the error
}

// parseTimeOrAge parses a point in time, or an age such as "2h" that counts back from now. A time without a zone is in the
// zone of now, and a date alone means the end of that day.
func parseTimeOrAge(s string, now time.Time) (time.Time, error) {
	s = strings.TrimSpace(s)
	var age longDuration
	if age.Set(strings.TrimSuffix(s, " ago")) == nil && age >= 0 {
		return now.Add(-time.Duration(age)), nil
	}
	if day, err := time.ParseInLocation(time.DateOnly, s, now.Location()); err == nil {
		return day.AddDate(0, 0, 1).Add(-time.Second), nil
	}
	if t, ok := parseDateTime(s, now.Location()); ok {
		return t, nil
	}
	return time.Time{}, usagef("--at %q: want a time such as 2026-03-01T12:00:00Z or '2026-03-01 12:00', or an age such as 2h", s)
}

// parseDateTime parses a date with a time of day. zone applies unless the text names its own.
func parseDateTime(s string, zone *time.Location) (time.Time, bool) {
	for _, layout := range []string{time.RFC3339, "2006-01-02T15:04Z07:00", "2006-01-02T15:04:05", "2006-01-02T15:04"} {
		if t, err := time.ParseInLocation(layout, strings.ToUpper(strings.Replace(s, " ", "T", 1)), zone); err == nil {
			return t, true
		}
	}
	return time.Time{}, false
}

func backUpNowCommand(c *cli) *cobra.Command {
	var w waitFlags
	cmd := &cobra.Command{Use: "now APP[/COPY]|PROJECT", Short: "Back up the volumes of an app or a project at once", Args: checkArgs(cobra.ExactArgs(1))}
	w.addTo(cmd, "backup")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		t, err := c.selectAppOrProject(cmd.Context(), "backup now", args[0])
		if err != nil {
			return err
		}
		if t.app == "" || t.project != "" && !w.detach {
			return backUpProject(cmd.Context(), c, t.project, w)
		}

		saved := []topology.CopyData{}
		for _, owner := range c.findVolumeUser(cmd.Context(), t.target).backedUp() {
			data, err := backUpTarget(cmd.Context(), c, owner, w)
			if err != nil {
				return err
			}
			saved = append(saved, data...)
		}

		if w.detach && !w.format.isJSON() {
			fmt.Fprintf(c.out, "%s: a backup is requested (ganglion volume list %s)\n", t, t.app)
		}
		return printBackedUp(c, saved, w.format)
	}
	return cmd
}

// backUpTarget requests a backup of an app or a copy. Unless w detaches, it waits, and returns the data that was backed up.
func backUpTarget(ctx context.Context, c *cli, t target, w waitFlags) (saved []topology.CopyData, _ error) {
	change, err := c.mesh().BackUp(ctx, t.String())
	if err != nil || w.detach {
		return nil, err
	}
	result, err := change.Wait(ctx, w.timeout)
	if err != nil {
		return nil, err
	}
	for _, d := range result.Apps[0].Data {
		if d.Backup != nil && !d.Backup.Retired && (t.copy == "" || d.Copy == t.String() || d.Backup.Series != "") {
			saved = append(saved, d)
		}
	}
	return saved, nil
}
