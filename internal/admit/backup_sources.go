package admit

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/spec/scratchcopy"
)

// databaseWord matches the name of a database product in the name of an image, a program or a directory.
var databaseWord = lazyregexp.New(`(?i)(?:^|[^a-z])(postgres(?:ql)?|postgis|pgvector|timescaledb|mysqld?|mariadbd?|mongo(?:d|db)?|redis|valkey|sqlite|etcd|` +
	`influx(?:d|db)|clickhouse|elasticsearch|opensearch|couchdb|cassandra|cockroach(?:db)?|neo4j|prometheus|rabbitmq)(?:$|[^a-z])`)

// CheckBackupsAreReliable refuses a new or changed app whose backup may be wrong, or lacks a volume. An app that is declared
// as it is stored passes, and gets a warning from BackupWarnings.
func CheckBackupsAreReliable(apps []intent.App, state *state.State, obs state.Observations) error {
	for _, a := range apps {
		why := whyBackupIsUnreliable(a, state, obs)
		if why == "" {
			continue
		}
		stored, exists := state.App(a.Name)
		if !exists || len(intent.Diff(intent.Intents{Apps: []intent.App{stored.Spec}}, intent.Intents{Apps: []intent.App{a}})) > 0 {
			return api.Errorf(api.CodeInvalid, "%s", why)
		}
	}
	return nil
}

// whyBackupIsUnreliable says why an app's backup may be unable to restore its data, and what to do. Otherwise it returns "".
func whyBackupIsUnreliable(a intent.App, state *state.State, obs state.Observations) string {
	switch b, _ := a.Backup(); {
	case b.Dump != nil:
		needed := slices.DeleteFunc(a.OwnVolumes(), func(name string) bool { return a.Volumes[name].OnLoss == intent.OnLossEmpty })
		if len(needed) > 1 {
			return fmt.Sprintf("app %s has the volumes %s: its backup has only what the dump writes, and a restore empties them all; "+
				"remove dump to back up the mirror of all, or leave the app one volume", a.Name, strings.Join(needed, ", "))
		}
	case b.Files:
		if sign := evidenceOfDatabase(a, state, obs); sign != "" {
			return fmt.Sprintf("app %s looks like a database (%s), and backup.files reads its files while they change: such a backup may be wrong; "+
				"declare a dump, or remove files to back up its mirror", a.Name, sign)
		}
	}
	return ""
}

// unreliableBackupWarnings returns a warning for each app whose backup may be unable to restore its data, or cannot be proved.
func unreliableBackupWarnings(declarations intent.Intents, state *state.State, obs state.Observations) (out []string) {
	for _, a := range declarations.Apps {
		if why := whyBackupIsUnreliable(a, state, obs); why != "" {
			out = append(out, why)
		}
		b, _ := a.Backup()
		if why := scratchcopy.WhyCommandCannotRun(a, b.Verify); why != "" {
			remedy := "set verify.files_only, with a command that tests the restored files"
			if b.Verify.FilesOnly {
				remedy = "move the program there"
			}
			out = append(out, fmt.Sprintf("app %s: verify.command cannot run, because %s, so no proof will pass; %s", a.Name, why, remedy))
		}
	}
	return out
}

// evidenceOfDatabase returns evidence that an app is a database, or "" if there is none. The evidence is a database file that a
// host has found in the app's data, or a product name in the app's declaration.
func evidenceOfDatabase(a intent.App, state *state.State, obs state.Observations) string {
	stored, _ := state.App(a.Name)
	for _, h := range stored.Homes {
		if file := obs.Hosts[h.Host].Backups[topology.CopyKey{App: a.Name, N: h.N}].Database; file != "" {
			return "it has the file " + textfile.OneLine(file)
		}
	}

	words := slices.Concat([]string{a.Run.Image, a.Run.User}, a.Run.Command, a.Run.Args)
	for _, name := range slices.Sorted(maps.Keys(a.Volumes)) {
		words = append(words, a.Volumes[name].Path)
	}
	for _, word := range strings.Fields(strings.Join(words, " ")) {
		// Ignore a database name in a URL, a flag or a ${app...} reference: the app only connects to that database.
		if found := databaseWord().FindStringSubmatch(word); found != nil && !strings.Contains(word, "://") && word[0] != '-' && !strings.Contains(word, "${app.") {
			return "it names " + found[1]
		}
	}
	return ""
}
