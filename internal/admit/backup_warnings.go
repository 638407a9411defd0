package admit

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec"
)

// BackupWarnings returns warnings about the backups and backup targets in the given declarations, one line each.
func BackupWarnings(in intent.Intents, st *state.State, obs state.Observations) (out []string) {
	for _, t := range in.BackupTargets {
		old, had := st.BackupTarget(t.Name)
		moved := !had || old.Spec.Repository != t.Repository
		if moved {
			out = append(out, savePasswordElsewhereWarning(t))
		} else if old.Spec.Password != t.Password {
			out = append(out, savePasswordElsewhereWarning(t), oldPasswordWarning(t))
		}
		if moved && spec.IsLocalTarget(t) && len(st.Hosts()) > 1 {
			out = append(out, fmt.Sprintf("backup target %s is a directory: mount the same file system at %s on every host, "+
				"or else only the hosts that see the leader's directory can make backups", t.Name, t.Repository))
		}
	}

	if len(in.BackupTargets) == 0 && !slices.ContainsFunc(in.Apps, func(a intent.App) bool { _, ok := a.Backup(); return ok }) {
		return out
	}
	out = append(out, unreliableBackupWarnings(in, st, obs)...)

	var lacking []string
	for _, h := range st.Hosts() {
		if o := obs.Hosts[h.Name]; o.Reported && !o.Restic {
			lacking = append(lacking, h.Name)
		}
	}
	if len(lacking) > 0 {
		out = append(out, "restic is not installed on "+state.Clip(strings.Join(lacking, ", "))+
			": backups need it on the voters, and on the holders of mirrors or the homes of copies; install the package restic")
	}
	return out
}

// meshBackupRisks returns the risks of declarations that end the backup of the mesh on a target, or keep fewer backups of it.
func meshBackupRisks(in intent.Intents, st *state.State) (risks []api.Risk) {
	for _, t := range in.BackupTargets {
		old, _ := st.BackupTarget(t.Name)
		switch before := old.Spec.Mesh; {
		case before == nil:
		case t.Mesh == nil:
			risks = append(risks, api.NewRisks(api.RiskBackupEnds, "",
				"backup target "+t.Name+" loses its mesh block: declarations and secrets are no longer backed up there")...)
		case !spec.KeepCovers(t.Mesh.Keep, before.Keep):
			risks = append(risks, api.NewRisks(api.RiskShorterKeep, "", shorterRetentionText("the mesh", t.Name))...)
		}
	}
	return risks
}

// ProtectionRisks returns the risks of a changed declaration that removes an app's mirror or backup, or keeps fewer backups.
// They only warn if the app loses all its volumes: nothing is left to protect, and the risk volume-files covers its files.
func ProtectionRisks(was, next intent.App) (risks []api.Risk) {
	_, hadMirror := was.Mirror()
	if _, hasMirror := next.Mirror(); hadMirror && !hasMirror {
		risks = api.NewRisks(api.RiskBackupEnds, was.Name, was.Name+" loses its mirror: no other host will have its data ready to run")
	}
	before, had := was.Backup()
	switch b, has := next.Backup(); {
	case !had:
	case !has:
		risks = append(risks, api.NewRisks(api.RiskBackupEnds, was.Name,
			fmt.Sprintf("%s loses its backup: its data is no longer saved to %s; the backups that are there stay", was.Name, before.To))...)
	case b.To == before.To && !spec.KeepCovers(b.Keep, before.Keep):
		risks = append(risks, api.NewRisks(api.RiskShorterKeep, was.Name, shorterRetentionText(was.Name, b.To))...)
	}
	if !next.KeepsData() {
		return api.Accepting(risks, api.KindsOf(risks), false)
	}
	return risks
}

func shorterRetentionText(subject, target string) string {
	return fmt.Sprintf("%s gets a shorter keep: the next check of %s removes the backups that it does not cover, for good", subject, target)
}

// PasswordWarnings returns the warnings for changing a secret that is the password of a backup target.
func PasswordWarnings(state *state.State, secret string) (out []string) {
	for _, t := range state.BackupTargets() {
		if t.Spec.Password == secret {
			out = append(out, savePasswordElsewhereWarning(t.Spec), oldPasswordWarning(t.Spec))
		}
	}
	return out
}

func savePasswordElsewhereWarning(t intent.BackupTarget) string {
	return fmt.Sprintf("keep the value of secret %s outside the mesh too: if the mesh is lost, nobody can read the backups in %s without this password",
		t.Password, t.Name)
}

func oldPasswordWarning(t intent.BackupTarget) string {
	return fmt.Sprintf("the repository of %s still has its old password; give it the new one with restic key add", t.Name)
}
